import static org.junit.Assert.assertTrue;

import java.io.IOException;
import java.net.URI;
import java.util.Arrays;
import java.util.concurrent.Callable;
import java.util.concurrent.TimeUnit;

/** The cluster that ../../foreign.py has started. */
final class Cluster {
  /** The timeout in seconds for any expected event. */
  static final int PATIENCE = 240;

  private Cluster() {}

  /** The node URLs, with the leader first. */
  static URI[] endpoints() {
    String[] urls = System.getenv("ENDPOINTS").split(",");
    return Arrays.stream(urls).map(URI::create).toArray(URI[]::new);
  }

  /** Kills the leader, and returns when a new one is elected. */
  static void killLeader() throws IOException {
    System.out.println("kill the leader");
    assertTrue(System.in.read() > 0);
  }

  static void soon(String what, Callable<Boolean> holds) throws Exception {
    long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(PATIENCE);
    while (!holds.call()) {
      assertTrue("not in time: " + what, System.nanoTime() < deadline);
      Thread.sleep(50);
    }
  }
}
