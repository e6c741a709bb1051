import static org.junit.Assert.assertTrue;

import java.io.IOException;
import java.net.URI;
import java.util.Arrays;
import java.util.concurrent.Callable;
import java.util.concurrent.TimeUnit;

/** The cluster that ../../foreign.py has started. */
final class Cluster {
  /** Seconds for anything that must happen. */
  static final int PATIENCE = 240;

  private Cluster() {}

  /** The leader is the first. */
  static URI[] endpoints() {
    String[] urls = System.getenv("ENDPOINTS").split(",");
    return Arrays.stream(urls).map(URI::create).toArray(URI[]::new);
  }

  /** Returns when there is a new one. */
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
