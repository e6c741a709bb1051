import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Election;
import io.etcd.jetcd.Lock;
import io.etcd.jetcd.Watch;
import io.etcd.jetcd.common.exception.CompactedException;
import io.etcd.jetcd.election.CampaignResponse;
import io.etcd.jetcd.election.LeaderKey;
import io.etcd.jetcd.election.LeaderResponse;
import io.etcd.jetcd.election.NoLeaderException;
import io.etcd.jetcd.election.NotLeaderException;
import io.etcd.jetcd.kv.GetResponse;
import io.etcd.jetcd.kv.TxnResponse;
import io.etcd.jetcd.lease.LeaseTimeToLiveResponse;
import io.etcd.jetcd.lock.LockResponse;
import io.etcd.jetcd.op.Cmp;
import io.etcd.jetcd.op.CmpTarget;
import io.etcd.jetcd.op.Op;
import io.etcd.jetcd.options.DeleteOption;
import io.etcd.jetcd.options.GetOption;
import io.etcd.jetcd.options.LeaseOption;
import io.etcd.jetcd.options.PutOption;
import io.etcd.jetcd.options.WatchOption;
import java.net.URI;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.stream.Collectors;
import org.junit.Test;

/** Tests each of jetcd's clients, including the errors that it distinguishes. */
public class JetcdFeatures extends Jetcd {
  private static Throwable refusal(Future<?> call) {
    return assertThrows(ExecutionException.class, () -> done(call)).getCause();
  }

  private static void refused(String text, Future<?> call) {
    String message = refusal(call).getMessage();
    assertTrue(message, message.endsWith(text));
  }

  @Test
  public void keys() throws Exception {
    final long first = put("kv/b", "0");
    put("kv/a", "3");
    put("kv/c", "2");
    put("kv/b", "1");
    GetOption.Builder newest = GetOption.builder().isPrefix(true).withLimit(2);
    newest.withSortField(GetOption.SortTarget.MOD).withSortOrder(GetOption.SortOrder.DESCEND);
    GetResponse page = done(kv.get(bytes("kv/"), newest.build()));
    assertEquals("[kv/b, kv/c]", page.getKvs().stream().map(k -> k.getKey()).toList().toString());
    assertEquals(3, page.getCount());
    assertTrue(page.isMore());
    GetOption past = GetOption.builder().withRevision(first).build();
    assertEquals(bytes("0"), done(kv.get(bytes("kv/b"), past)).getKvs().get(0).getValue());
    DeleteOption all = DeleteOption.builder().isPrefix(true).withPrevKV(true).build();
    assertEquals(3, done(kv.delete(bytes("kv/"), all)).getPrevKvs().size());
    ByteSequence large = ByteSequence.from(new byte[1800 * 1024]);
    refused("etcdserver: request is too large", kv.put(bytes("kv/large"), large));
  }

  @Test
  public void transactions() throws Exception {
    ByteSequence key = bytes("txn");
    Cmp unchanged = new Cmp(key, Cmp.Op.EQUAL, CmpTarget.modRevision(put("txn", "1")));
    Op write = Op.put(key, bytes("2"), PutOption.DEFAULT);
    Op read = Op.get(key, GetOption.DEFAULT);
    TxnResponse won = done(kv.txn().If(unchanged).Then(write).Else(read).commit());
    TxnResponse lost = done(kv.txn().If(unchanged).Then(write).Else(read).commit());
    assertTrue(won.isSucceeded());
    assertFalse(lost.isSucceeded());
    assertEquals(bytes("2"), lost.getGetResponses().get(0).getKvs().get(0).getValue());
    assertEquals(won.getHeader().getRevision(), lost.getHeader().getRevision());
  }

  @Test
  public void watchAndCompaction() throws Exception {
    long first = put("past/a", "1");
    done(kv.delete(bytes("past/a")));
    List<String> seen = watch("past/", first);
    long last = put("past/b", "2");
    Cluster.soon("three events", () -> seen.size() >= 3);
    assertEquals(List.of("past/a=1", "past/a was 1", "past/b=2"), seen);

    done(kv.compact(last));
    refused("required revision has been compacted", kv.compact(first));
    // The watch may use any node, and a read waits until its node has caught up.
    for (int node = 0; node < 3; node++) {
      assertEquals(1, count("past/"));
    }
    CompletableFuture<Throwable> error = new CompletableFuture<>();
    WatchOption tooOld = WatchOption.builder().withRevision(first).build();
    Watch.Listener listener = Watch.listener(answer -> error.complete(null), error::complete);
    client.getWatchClient().watch(bytes("past/a"), tooOld, listener);
    assertEquals(last, ((CompactedException) done(error)).getCompactedRevision());
  }

  @Test
  public void lease() throws Exception {
    long id = grant(600);
    put("leased", "1", id);
    LeaseOption withKeys = LeaseOption.builder().withAttachedKeys().build();
    LeaseTimeToLiveResponse told = done(leases.timeToLive(id, withKeys));
    assertEquals(600, told.getGrantedTTL());
    assertEquals(List.of(bytes("leased")), told.getKeys());
    assertEquals(600, done(leases.keepAliveOnce(id)).getTTL());
    done(leases.revoke(id));
    assertEquals(0, count("leased"));
    refused("etcdserver: requested lease not found", leases.revoke(id));
    refused("etcdserver: requested lease not found", leases.keepAliveOnce(id));
    refused("etcdserver: requested lease not found", client.getLockClient().lock(bytes("l"), id));
  }

  @Test
  public void lockGoesInTheOrderOfTheLine() throws Exception {
    Lock locks = client.getLockClient();
    long lease = grant(600);
    ByteSequence first = done(locks.lock(bytes("job"), lease)).getKey();
    assertEquals(bytes("job/" + Long.toHexString(lease)), first);
    long secondLease = grant(600);
    final Future<LockResponse> second = locks.lock(bytes("job"), secondLease);
    Cluster.soon("the second waits", () -> count("job/") == 2);
    final Future<LockResponse> third = locks.lock(bytes("job"), grant(600));
    Cluster.soon("the third waits", () -> count("job/") == 3);
    assertFalse(second.isDone());
    done(locks.unlock(first));
    done(second);
    assertFalse(third.isDone());
    done(leases.revoke(secondLease));
    done(locks.unlock(done(third).getKey()));
    assertEquals(0, count("job/"));
  }

  @Test
  public void election() throws Exception {
    Election elections = client.getElectionClient();
    ByteSequence name = bytes("chief");
    assertEquals(NoLeaderException.class, refusal(elections.leader(name)).getClass());
    final LeaderKey first = done(elections.campaign(name, grant(600), bytes("a"))).getLeader();
    Observer observer = new Observer();
    elections.observe(name, observer);
    Cluster.soon("the first is seen", () -> observer.seen.contains("a"));
    final Future<CampaignResponse> second = elections.campaign(name, grant(600), bytes("b"));
    Cluster.soon("the second waits", () -> count("chief/") == 2);
    done(elections.proclaim(first, bytes("a again")));
    assertEquals(bytes("a again"), done(elections.leader(name)).getKv().getValue());
    assertFalse(second.isDone());
    done(elections.resign(first));
    assertEquals(done(second).getLeader().getKey(), done(elections.leader(name)).getKv().getKey());
    assertEquals(NotLeaderException.class, refusal(elections.proclaim(first, name)).getClass());
    Cluster.soon("the second is seen", () -> observer.seen.contains("b"));
    assertEquals(List.of("a", "a again", "b"), observer.seen);
  }

  @Test
  public void members() throws Exception {
    Set<URI> told =
        done(client.getClusterClient().listMember()).getMembers().stream()
            .flatMap(member -> member.getClientURIs().stream())
            .collect(Collectors.toSet());
    assertEquals(Set.of(Cluster.endpoints()), told);
    assertEquals(List.of(), done(client.getMaintenanceClient().listAlarms()).getAlarms());
  }

  private static final class Observer implements Election.Listener {
    final List<String> seen = new CopyOnWriteArrayList<>();

    @Override
    public void onNext(LeaderResponse leader) {
      seen.add(leader.getKv().getValue().toString());
    }

    @Override
    public void onError(Throwable error) {
      seen.add(error.toString());
    }

    @Override
    public void onCompleted() {
      seen.add("completed");
    }
  }
}
