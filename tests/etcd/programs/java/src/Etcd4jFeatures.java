import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import mousio.etcd4j.EtcdClient;
import mousio.etcd4j.promises.EtcdResponsePromise;
import mousio.etcd4j.requests.EtcdKeyRequest;
import mousio.etcd4j.responses.EtcdErrorCode;
import mousio.etcd4j.responses.EtcdException;
import mousio.etcd4j.responses.EtcdKeyAction;
import mousio.etcd4j.responses.EtcdKeysResponse;
import mousio.etcd4j.responses.EtcdKeysResponse.EtcdNode;
import org.junit.After;
import org.junit.Test;

/** Tests the examples in etcd4j's README. */
public class Etcd4jFeatures {
  private final EtcdClient etcd = new EtcdClient(Cluster.endpoints());

  @After
  public void close() throws Exception {
    etcd.close();
  }

  static EtcdKeysResponse done(EtcdKeyRequest request) throws Exception {
    return response(request.send());
  }

  /**
   * Waits for a response. etcd4j marks a request as done before its event loop has stored the
   * response, and a call of {@code get} in between throws an exception without a message or cause.
   */
  static EtcdKeysResponse response(EtcdResponsePromise<EtcdKeysResponse> sent) throws Exception {
    try {
      return sent.get();
    } catch (IOException failure) {
      // A real failure is thrown again by the second call.
      sent.getConnectionState().loop.submit(() -> {}).sync();
      return sent.get();
    }
  }

  static void refused(int code, EtcdKeyRequest request) {
    assertEquals(code, assertThrows(EtcdException.class, () -> done(request)).errorCode);
  }

  @Test
  public void keys() throws Exception {
    EtcdKeysResponse first = done(etcd.put("kv/a", "grün & blau=1"));
    assertEquals(first.node.modifiedIndex, first.etcdIndex);
    assertEquals("grün & blau=1", done(etcd.get("kv/a").consistent()).node.value);
    refused(EtcdErrorCode.NodeExist, etcd.put("kv/a", "2").prevExist(false));
    refused(EtcdErrorCode.TestFailed, etcd.put("kv/a", "2").prevValue("other"));
    EtcdKeysResponse second = done(etcd.put("kv/a", "2").prevIndex(first.node.modifiedIndex));
    assertEquals(EtcdKeyAction.compareAndSwap, second.action);
    assertEquals(first.node.value, second.prevNode.value);
    assertEquals(EtcdKeyAction.compareAndDelete, done(etcd.delete("kv/a").prevValue("2")).action);
    refused(EtcdErrorCode.KeyNotFound, etcd.get("kv/a"));
  }

  @Test
  public void valueThatIsSentInChunks() throws Exception {
    String large = "0123456789".repeat(3000);
    done(etcd.put("large", large));
    assertEquals(large, done(etcd.get("large")).node.value);
  }

  @Test
  public void directoryOfKeysInOrder() throws Exception {
    done(etcd.putDir("queue"));
    List<String> jobs = new ArrayList<>();
    for (int number = 0; number < 12; number++) {
      jobs.add("job " + number);
      done(etcd.post("queue", jobs.get(number)));
    }
    EtcdNode queue = done(etcd.getDir("queue").recursive().sorted()).node;
    assertTrue(queue.dir);
    assertEquals(jobs, queue.nodes.stream().map(node -> node.value).toList());
    refused(EtcdErrorCode.NotFile, etcd.put("queue", "1"));
    refused(EtcdErrorCode.DirNotEmpty, etcd.deleteDir("queue"));
    done(etcd.deleteDir("queue").recursive());
    refused(EtcdErrorCode.KeyNotFound, etcd.getDir("queue"));
  }

  @Test
  public void directoryEndsWithItsTtl() throws Exception {
    EtcdNode made = done(etcd.putDir("brief").ttl(600)).node;
    assertTrue(made.ttl > 0 && made.ttl <= 600 && made.expiration != null);
    done(etcd.put("brief/a", "1"));
    long shortened = done(etcd.putDir("brief").ttl(1).prevExist(true)).node.modifiedIndex;
    assertEquals(EtcdKeyAction.expire, done(etcd.get("brief").waitForChange(shortened + 1)).action);
    refused(EtcdErrorCode.KeyNotFound, etcd.get("brief/a"));
  }

  @Test
  public void waitForChange() throws Exception {
    long first = done(etcd.put("wait/a", "1")).node.modifiedIndex;
    EtcdResponsePromise<EtcdKeysResponse> next =
        etcd.getDir("wait").recursive().waitForChange(first + 1).send();
    done(etcd.put("wait/below/b", "2"));
    assertEquals("/wait/below/b", response(next).node.key);
    assertEquals("1", done(etcd.get("wait/a").waitForChange(first)).node.value);
  }

  @Test
  public void versionMembersAndStatistics() throws Exception {
    assertTrue(etcd.version().server.startsWith("3."));
    assertEquals("true", etcd.getHealth().getHealth());
    assertEquals(3, etcd.getMembers().getMembers().size());
    assertEquals(etcd.getSelfStats().getId(), etcd.getLeaderStats().getLeader());
    long before = etcd.getStoreStats().setsSuccess();
    done(etcd.put("counted", "1"));
    assertEquals(before + 1, etcd.getStoreStats().setsSuccess());
  }
}
