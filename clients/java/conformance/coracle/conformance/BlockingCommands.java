package coracle.conformance;

import coracle.client.Claimable;
import coracle.client.Inbox;
import coracle.client.Watch;
import coracle.client.Worker;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.function.Supplier;

/** Drives the blocking API, in which an interrupt cancels. */
final class BlockingCommands extends Commands {
    @Override
    <T> T call(Supplier<T> blocking, Supplier<CompletableFuture<T>> async) {
        return blocking.get();
    }

    @Override
    <T> T call(Duration deadline, Supplier<T> blocking, Supplier<CompletableFuture<T>> async) {
        // Each command has its own thread, so a late interrupt is harmless.
        CompletableFuture.delayedExecutor(deadline.toMillis(), TimeUnit.MILLISECONDS)
                .execute(Thread.currentThread()::interrupt);
        return blocking.get();
    }

    @Override
    void hold(Command command, Claimable<?> claimable) {
        command.cancelled.thenRun(Thread.currentThread()::interrupt);
        claimable.run(command.millis("wait_ms"), held -> {
            command.announce(held);
            try {
                await(command, 0);
            } catch (InterruptedException | ExecutionException notified) {
                // The block ends without an error of its own, so that the client has to report the loss.
            }
        });
    }

    @Override
    Worker work(Command command, Inbox<?, ?> inbox) {
        return inbox.work((int) command.number("concurrency"), job -> {
            writeResult(command);
            long number = command.announce(job);
            try {
                await(command, number);
            } catch (InterruptedException cancellation) {
                command.emit("job_cancelled", Map.of("job", number));
                throw cancellation;
            }
        });
    }

    private static void await(Command command, long job) throws InterruptedException, ExecutionException {
        if (command.has("ignore_cancel")) {
            command.finished(job).join();
            // Returning with the interrupt still set is how Java code reports that it has stopped early.
            Thread.interrupted();
        } else {
            command.finished(job).get();
        }
    }

    @Override
    <U> void follow(Command command, Watch<U> watch, Consumer<U> action) {
        command.cancelled.thenRun(Thread.currentThread()::interrupt);
        try (watch) {
            watch.forEach(action);
        }
    }
}
