import static org.junit.Assert.assertEquals;

import mousio.etcd4j.EtcdClient;
import mousio.etcd4j.promises.EtcdResponsePromise;
import mousio.etcd4j.requests.EtcdKeyRequest;
import mousio.etcd4j.responses.EtcdErrorCode;
import mousio.etcd4j.responses.EtcdKeyAction;
import mousio.etcd4j.responses.EtcdKeysResponse;
import org.junit.Test;

/** A client that starts at the leader and fails over to the next node by itself. */
public class Etcd4jFailover {
  @Test
  public void allGoesOnWhenTheLeaderIsKilled() throws Exception {
    // A wait on the killed node would end with an error, so this one uses a follower.
    try (EtcdClient etcd = new EtcdClient(Cluster.endpoints());
        EtcdClient follower = new EtcdClient(Cluster.endpoints()[2])) {
      long first = done(etcd.put("a", "1")).node.modifiedIndex;
      final EtcdResponsePromise<EtcdKeysResponse> next =
          follower.get("a").waitForChange(first + 1).send();
      final long brief = done(etcd.put("ending", "2").ttl(5)).node.modifiedIndex;

      Cluster.killLeader();

      assertEquals("1", done(etcd.put("a", "3").prevIndex(first)).prevNode.value);
      assertEquals("3", Etcd4jFeatures.response(next).node.value);
      assertEquals(EtcdKeyAction.expire, done(etcd.get("ending").waitForChange(brief + 1)).action);
      Etcd4jFeatures.refused(EtcdErrorCode.KeyNotFound, etcd.get("ending"));
    }
  }

  private static EtcdKeysResponse done(EtcdKeyRequest request) throws Exception {
    return Etcd4jFeatures.done(request);
  }
}
