package coracle.client;

import coracle.client.errors.Effect;
import coracle.client.errors.UnreachableException;
import java.time.Duration;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ForkJoinPool;

/** Writes to a closed port while the common pool is occupied. It needs its own JVM, with a pool of several threads. */
final class BusyCommonPool {
    private BusyCommonPool() {}

    public static void main(String[] arguments) throws InterruptedException {
        var started = new CountDownLatch(ForkJoinPool.getCommonPoolParallelism());
        for (int thread = 0; thread < ForkJoinPool.getCommonPoolParallelism(); thread++) {
            ForkJoinPool.commonPool().submit(() -> {
                started.countDown();
                Thread.sleep(Long.MAX_VALUE);
                return null;
            });
        }
        started.await();
        try (var coracle = new Coracle(new Config().url(arguments[0]).timeout(Duration.ofSeconds(5)))) {
            coracle.counter("c").add(1);
        } catch (UnreachableException error) {
            System.out.println((error.effect() == Effect.NONE ? "not sent: " : "timed out: ") + error.getMessage());
        }
    }
}
