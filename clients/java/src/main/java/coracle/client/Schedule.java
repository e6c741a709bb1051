package coracle.client;

import static coracle.client.internal.concurrent.Blocking.await;

import coracle.client.errors.InvalidException;
import coracle.client.generated.ErrorCode;
import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.client.internal.Context;
import coracle.client.internal.json.Text;
import coracle.client.internal.transport.Call;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * Sends a message to a queue or a topic at set times, once per cluster. The messages have the headers {@code schedule},
 * {@code schedule-run} and {@code schedule-time}.
 */
public final class Schedule {
    private final Context context;
    private final String name;
    private final String path;

    Schedule(Context context, String name) {
        this.context = context;
        this.name = name;
        path = "/v1/schedules/" + Text.segment(name);
    }

    /**
     * Creates or replaces the schedule. It needs one of {@code cron}, {@code every} and {@code at}. Repeating the call
     * changes nothing, so every instance can make it at startup.
     */
    public Model.Schedule configure(Requests.ScheduleConfig config, WriteOption... options) {
        return await(() -> async().configure(config, options));
    }

    /** Returns the settings, the next times and the recent runs, or nothing if the schedule does not exist. */
    public Optional<Model.Schedule> show() {
        return await(() -> async().show());
    }

    /** Reads the schedule, and returns the queue that gets its messages. */
    public Queue queue() {
        return await(() -> async().queue());
    }

    /** Stops firing. Messages that were already sent stay in the queue. */
    public Model.Schedule pause(WriteOption... options) {
        return await(() -> async().pause(options));
    }

    /** Continues after {@link #pause}, without firing the times of the pause. */
    public Model.Schedule resume(WriteOption... options) {
        return await(() -> async().resume(options));
    }

    /** Runs the schedule now, in addition to its due times. */
    public Model.ScheduleTriggered trigger(WriteOption... options) {
        return await(() -> async().trigger(options));
    }

    /** Deletes the schedule, but not the messages that it has sent. */
    public void delete(WriteOption... options) {
        await(() -> async().delete(options));
    }

    public Watch<Update<Model.Schedule>> watch(WatchOption... options) {
        return ChangeFrames.watch(context, () -> Call.get(path), Model.Schedule::fromJson, options);
    }

    public Async async() {
        return new Async();
    }

    /** The same calls, returning futures. */
    public final class Async {
        private Async() {}

        public CompletableFuture<Model.Schedule> configure(Requests.ScheduleConfig config, WriteOption... options) {
            return change(Call.put(path).json(config), options);
        }

        public CompletableFuture<Optional<Model.Schedule>> show() {
            return context.find(Call.get(path), Model.Schedule::fromJson, ErrorCode.SCHEDULE_NOT_FOUND);
        }

        /** Returns the handle that takes a worker's options. Call its {@code async()} after setting them. */
        public CompletableFuture<Queue> queue() {
            return context.start(cancellation -> context.send(Call.get(path), cancellation)
                    .thenApply(response -> queueOf(response.decode(Model.Schedule::fromJson))));
        }

        public CompletableFuture<Model.Schedule> pause(WriteOption... options) {
            return change(Call.post(path + "/pause"), options);
        }

        public CompletableFuture<Model.Schedule> resume(WriteOption... options) {
            return change(Call.post(path + "/resume"), options);
        }

        public CompletableFuture<Model.ScheduleTriggered> trigger(WriteOption... options) {
            Call call = WriteOption.apply(Call.post(path + "/trigger"), options);
            return context.call(call, Model.ScheduleTriggered::fromJson);
        }

        public CompletableFuture<Void> delete(WriteOption... options) {
            return context.run(WriteOption.apply(Call.delete(path), options));
        }

        private CompletableFuture<Model.Schedule> change(Call call, WriteOption... options) {
            return context.call(WriteOption.apply(call, options), Model.Schedule::fromJson);
        }

        private Queue queueOf(Model.Schedule schedule) {
            String queue = schedule.config().queue();
            if (queue == null) {
                throw new InvalidException("schedules/" + name + " has no queue; subscribe to its topic");
            }
            return new Queue(context, queue);
        }
    }
}
