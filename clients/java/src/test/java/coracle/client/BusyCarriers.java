package coracle.client;

import java.util.ArrayList;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;

/**
 * Makes calls on a platform thread while virtual threads that were using the same client have no carrier. It needs its own
 * JVM, because it occupies all carriers.
 */
final class BusyCarriers {
    static final int CARRIERS = 4;

    private static final int CALLERS = 32;
    private static final int ROUNDS = 60;
    private static final Executor VIRTUAL = Thread::startVirtualThread;

    private BusyCarriers() {}

    public static void main(String[] arguments) throws Exception {
        var coracle = new Coracle(new Config().url(arguments[0]));
        var held = coracle.lock("a").acquire(Conditions.LONG);
        for (int caller = 0; caller < CALLERS; caller++) {
            VIRTUAL.execute(() -> {
                while (held.isHeld()) {
                    coracle.kv().get("k");
                }
            });
        }

        for (int round = 0; round < ROUNDS; round++) {
            Thread.sleep(5);
            callWithoutCarriers(coracle);
        }
        held.check();
        System.out.println("no call has waited for a carrier");
    }

    private static void callWithoutCarriers(Coracle coracle) throws Exception {
        var isBusy = new AtomicBoolean(true);
        var spinners = new ArrayList<CompletableFuture<Void>>();
        for (int carrier = 0; carrier < CARRIERS; carrier++) {
            spinners.add(CompletableFuture.runAsync(
                    () -> {
                        while (isBusy.get()) {
                            Thread.onSpinWait();
                        }
                    },
                    VIRTUAL));
        }

        Executor platform = task -> Thread.ofPlatform().daemon().start(task);
        CompletableFuture.runAsync(() -> coracle.kv().get("k"), platform)
                .get(Conditions.LONG.toSeconds(), TimeUnit.SECONDS);
        isBusy.set(false);
        spinners.forEach(CompletableFuture::join);
    }
}
