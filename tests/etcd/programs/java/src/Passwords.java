import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.KV;
import io.etcd.jetcd.options.WatchOption;
import io.etcd.jetcd.watch.WatchResponse;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import mousio.etcd4j.EtcdClient;
import mousio.etcd4j.responses.EtcdAuthenticationException;
import org.junit.Test;

/** Tests both clients with authentication enabled by ../../test_passwords.py. */
public class Passwords {
  @Test
  public void jetcd() throws Exception {
    ByteSequence key = Jetcd.bytes("/team/jetcd");
    try (Client client =
        Client.builder()
            .endpoints(Cluster.endpoints())
            .user(Jetcd.bytes("team"))
            .password(Jetcd.bytes("secret"))
            .build()) {
      KV kv = client.getKVClient();
      long revision = Jetcd.done(kv.put(key, key)).getHeader().getRevision();
      CompletableFuture<WatchResponse> seen = new CompletableFuture<>();
      WatchOption option = WatchOption.builder().withRevision(revision).build();
      client.getWatchClient().watch(key, option, seen::complete);
      assertEquals(key, Jetcd.done(seen).getEvents().get(0).getKeyValue().getValue());
      Throwable refusal =
          assertThrows(ExecutionException.class, () -> Jetcd.done(kv.get(Jetcd.bytes("/other"))));
      assertTrue(refusal.toString(), refusal.toString().contains("permission denied"));
    }
  }

  @Test
  public void etcd4j() throws Exception {
    try (EtcdClient etcd = new EtcdClient("team", "secret", Cluster.endpoints())) {
      Etcd4jFeatures.done(etcd.put("team/etcd4j", "1"));
      assertEquals("1", Etcd4jFeatures.done(etcd.get("team/etcd4j")).node.value);
      assertThrows(EtcdAuthenticationException.class, () -> Etcd4jFeatures.done(etcd.get("other")));
    }
  }
}
