import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.lock.LockResponse;
import io.etcd.jetcd.support.Observers;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Future;
import org.junit.Test;

/** Tests failover with hundreds of watch streams, and a lease with a lock and a leadership. */
public class JetcdFailover extends Jetcd {
  private static final int WATCHES = 600;

  @Test
  public void allGoesOnWhenTheLeaderIsKilled() throws Exception {
    long first = put("seen/before", "1");
    List<List<String>> watches = new ArrayList<>();
    for (int number = 0; number < WATCHES; number++) {
      watches.add(watch("seen/", first));
    }
    Cluster.soon("all watch", () -> watches.stream().noneMatch(List::isEmpty));
    long kept = grant(30);
    leases.keepAlive(kept, Observers.observer(renewal -> {}));
    final ByteSequence held = done(client.getLockClient().lock(bytes("held"), kept)).getKey();
    done(client.getElectionClient().campaign(bytes("lead"), kept, bytes("me")));

    Cluster.killLeader();

    final Future<LockResponse> next = client.getLockClient().lock(bytes("held"), grant(600));
    // Once a newer lease with the same ttl has expired, only renewals keep the first alive.
    put("seen/left", "2", grant(30));
    Cluster.soon("the lease that is left alone ends", () -> count("seen/left") == 0);
    assertEquals(
        bytes("me"), done(client.getElectionClient().leader(bytes("lead"))).getKv().getValue());
    assertFalse(next.isDone());
    done(client.getLockClient().unlock(held));
    done(next);
    put("seen/after", "3");
    for (List<String> seen : watches) {
      Cluster.soon("the last event", () -> seen.contains("seen/after=3"));
      assertEquals(
          List.of("seen/before=1", "seen/left=2", "seen/left was 2", "seen/after=3"), seen);
    }
  }
}
