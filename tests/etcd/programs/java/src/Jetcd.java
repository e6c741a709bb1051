import static java.nio.charset.StandardCharsets.UTF_8;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.KV;
import io.etcd.jetcd.Lease;
import io.etcd.jetcd.options.GetOption;
import io.etcd.jetcd.options.PutOption;
import io.etcd.jetcd.options.WatchOption;
import io.etcd.jetcd.watch.WatchEvent;
import io.etcd.jetcd.watch.WatchResponse;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import org.junit.After;

/** Gives each test a client of all three nodes, and helpers that take strings. */
public abstract class Jetcd {
  final Client client = Client.builder().endpoints(Cluster.endpoints()).build();
  final KV kv = client.getKVClient();
  final Lease leases = client.getLeaseClient();

  @After
  public void close() {
    client.close();
  }

  static ByteSequence bytes(String text) {
    return ByteSequence.from(text, UTF_8);
  }

  static <T> T done(Future<T> call) throws Exception {
    return call.get(Cluster.PATIENCE, TimeUnit.SECONDS);
  }

  /** Returns the revision. */
  long put(String key, String value) throws Exception {
    return put(key, value, 0);
  }

  long put(String key, String value, long lease) throws Exception {
    PutOption option = PutOption.builder().withLeaseId(lease).build();
    return done(kv.put(bytes(key), bytes(value), option)).getHeader().getRevision();
  }

  long grant(long ttl) throws Exception {
    return done(leases.grant(ttl)).getID();
  }

  long count(String prefix) throws Exception {
    GetOption option = GetOption.builder().isPrefix(true).withCountOnly(true).build();
    return done(kv.get(bytes(prefix), option)).getCount();
  }

  /** A list that grows by a line for each event. */
  List<String> watch(String prefix, long from) {
    List<String> seen = new CopyOnWriteArrayList<>();
    WatchOption option =
        WatchOption.builder().isPrefix(true).withRevision(from).withPrevKV(true).build();
    Consumer<WatchResponse> note = answer -> answer.getEvents().forEach(e -> seen.add(line(e)));
    client.getWatchClient().watch(bytes(prefix), option, note);
    return seen;
  }

  private static String line(WatchEvent event) {
    ByteSequence key = event.getKeyValue().getKey();
    return event.getEventType() == WatchEvent.EventType.PUT
        ? key + "=" + event.getKeyValue().getValue()
        : key + " was " + event.getPrevKV().getValue();
  }
}
