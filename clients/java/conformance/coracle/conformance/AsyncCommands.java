package coracle.conformance;

import coracle.client.Claimable;
import coracle.client.Inbox;
import coracle.client.Watch;
import coracle.client.Worker;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.function.Supplier;

/** Drives the API with futures, in which cancelling a future cancels its call. */
final class AsyncCommands extends Commands {
    @Override
    <T> T call(Supplier<T> blocking, Supplier<CompletableFuture<T>> async) {
        return async.get().join();
    }

    @Override
    <T> T call(Duration deadline, Supplier<T> blocking, Supplier<CompletableFuture<T>> async) {
        return async.get().orTimeout(deadline.toMillis(), TimeUnit.MILLISECONDS).join();
    }

    @Override
    void hold(Command command, Claimable<?> claimable) {
        joinUnlessCancelled(command, claimable.async().run(command.millis("wait_ms"), held -> {
            command.announce(held);
            var finished = command.finished(0);
            if (!command.has("ignore_cancel")) {
                held.lost().thenRun(() -> finished.complete(null));
            }
            return finished;
        }));
    }

    @Override
    Worker work(Command command, Inbox<?, ?> inbox) {
        return inbox.async().work((int) command.number("concurrency"), job -> {
            writeResult(command);
            long number = command.announce(job);
            var finished = command.finished(number);
            if (command.has("ignore_cancel")) {
                return finished;
            }
            finished.whenComplete((value, error) -> {
                if (finished.isCancelled()) {
                    command.emit("job_cancelled", Map.of("job", number));
                }
            });
            job.lost().thenRun(() -> finished.cancel(true));
            return finished;
        });
    }

    @Override
    <U> void follow(Command command, Watch<U> watch, Consumer<U> action) {
        joinUnlessCancelled(command, watch.forEachAsync(action));
    }

    private static void joinUnlessCancelled(Command command, CompletableFuture<?> future) {
        command.cancelled.thenRun(() -> future.cancel(true));
        future.join();
    }
}
