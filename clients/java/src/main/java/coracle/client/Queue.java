package coracle.client;

import static coracle.client.internal.concurrent.Blocking.await;
import static java.util.concurrent.CompletableFuture.completedFuture;

import coracle.client.errors.InvalidException;
import coracle.client.generated.ErrorCode;
import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.client.internal.Arguments;
import coracle.client.internal.Context;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.json.Text;
import coracle.client.internal.transport.Call;
import coracle.client.internal.transport.Response;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/** A durable work queue, or a barrier queue that holds its items until a condition is met. */
public final class Queue extends Inbox<Model.QueueMessage, Queue> {
    /** All items of one release of a barrier queue with the delivery {@code broadcast}. */
    public record Broadcast(long generation, List<Model.QueueMessage> items) {}

    Queue(Context context, String name) {
        this(Source.of(
                context,
                "/v1/queues/" + Text.segment(name),
                Model.QueueMessage::fromJson,
                () -> new Requests.Operation().queue(name)));
    }

    private Queue(Source<Model.QueueMessage> source) {
        super(source);
    }

    /** Names this receiver or worker on its messages in flight. */
    public Queue owner(String name) {
        return with(source.withOwner(Arguments.required("the owner", name)));
    }

    /** Stores a message exactly once, however often the call is retried. The queue is created if necessary. */
    public Model.QueueSentItem send(Message message, WriteOption... options) {
        return await(() -> async().send(message, options));
    }

    public Model.QueueSentItem send(String text, WriteOption... options) {
        return send(Message.of(text), options);
    }

    /** Sends several messages atomically. */
    public List<Model.QueueSentItem> sendAll(List<Message> messages, WriteOption... options) {
        return await(() -> async().sendAll(messages, options));
    }

    /**
     * Adds an item to a barrier queue with the delivery {@code self}, and waits for its turn. The result then has an
     * {@code ordinal}, and a {@code receipt} for {@link #ack}. If {@code wait} ends first, it has neither, and the item
     * stays in the queue.
     */
    public Model.QueueSent sendAndWait(Message message, Duration wait, WriteOption... options) {
        return await(() -> async().sendAndWait(message, wait, options));
    }

    /** Acknowledges the receipt from {@link #sendAndWait}. A {@link Job} has its own {@code ack}. */
    public void ack(String receipt, WriteOption... options) {
        await(() -> async().ack(receipt, options));
    }

    /** Returns one message without receiving it, or nothing if it does not exist. */
    public Optional<Model.QueueMessage> message(String id) {
        return await(() -> async().message(id));
    }

    /** Changes the settings that are set in {@code config}, and keeps all others. */
    public Model.Queue configure(Requests.QueueConfig config) {
        return await(() -> async().configure(config));
    }

    /**
     * Like {@link #configure}, but first returns the named settings, such as {@code "max_length"}, to their defaults.
     * {@code "all"} names every setting. To copy a queue, pass it with {@link Requests.QueueConfig#copyOf}.
     */
    public Model.Queue resetConfig(List<String> names, Requests.QueueConfig config) {
        return await(() -> async().resetConfig(names, config));
    }

    /** Changes the settings of flow control that are set, and keeps all other settings. */
    public Model.Queue setFlow(Requests.QueueFlow flow) {
        return await(() -> async().setFlow(flow));
    }

    /** Returns the settings and the message counts, or nothing if the queue does not exist. */
    public Optional<Model.Queue> show() {
        return await(() -> async().show());
    }

    /** Returns all items of a barrier queue's batch, which are also in its {@link Job#message}. */
    public List<Model.QueueMessage> items(Job<Model.QueueMessage> batch) {
        return await(() -> async().items(batch));
    }

    /**
     * Waits for a broadcast whose generation is greater than {@code after}, and returns the newest. Pass 0 at first. Returns
     * nothing if {@code wait} ends first. A broadcast needs no acknowledgement.
     */
    public Optional<Broadcast> receiveBroadcast(long after, Duration wait) {
        return await(() -> async().receiveBroadcast(after, wait));
    }

    /** Sends one of the signals that a barrier queue waits for. */
    public Model.QueueControlled signal(String signal) {
        return await(() -> async().signal(signal));
    }

    /** Like {@link #signal(String)}. A queue with a guard needs the {@link Claim#fence} of that guard. */
    public Model.QueueControlled signal(String signal, WriteOption... options) {
        return await(() -> async().signal(signal, options));
    }

    /** Releases a barrier queue's filling generation, whatever its conditions are. A guarded queue needs a fence. */
    public Model.QueueControlled releaseGeneration(WriteOption... options) {
        return await(() -> async().releaseGeneration(options));
    }

    /** An earlier name of {@link #releaseGeneration}. */
    public Model.QueueControlled releaseNow() {
        return await(() -> async().releaseNow());
    }

    /** Ends a barrier queue's filling generation without releasing it. */
    public Model.QueueControlled breakGeneration(String reason) {
        return await(() -> async().breakGeneration(reason));
    }

    /** Like {@link #breakGeneration(String)}, with a guard's fence or {@link WriteOption#onBreak}. */
    public Model.QueueControlled breakGeneration(String reason, WriteOption... options) {
        return await(() -> async().breakGeneration(reason, options));
    }

    /** Stops delivery. The queue still accepts messages. */
    public Model.QueueControlled pause(WriteOption... options) {
        return await(() -> async().pause(options));
    }

    /** Continues delivery after {@link #pause}. */
    public Model.QueueControlled resume(WriteOption... options) {
        return await(() -> async().resume(options));
    }

    /** Deletes one message. */
    public void deleteMessage(String id, WriteOption... options) {
        await(() -> async().deleteMessage(id, options));
    }

    /** Like {@link #cancelMessages}, but returns only whether any message was deleted. */
    public boolean cancel(String dedupId, WriteOption... options) {
        return await(() -> async().cancel(dedupId, options));
    }

    /**
     * Deletes the messages with this {@link Message#dedupId} that wait, also for a retry, and frees the ID. The result's
     * {@code remaining} counts those that may still run, such as one in flight.
     */
    public Model.Deleted cancelMessages(String dedupId, WriteOption... options) {
        return await(() -> async().cancelMessages(dedupId, options));
    }

    /** Lists messages without receiving them. */
    public List<Model.QueueMessage> messages(MessageFilter filter) {
        return await(() -> async().messages(filter));
    }

    public List<Model.QueueMessage> deadLetters() {
        return await(() -> async().deadLetters());
    }

    /** Moves the dead letters back to the queue, and returns their number. */
    public long redrive() {
        return await(() -> async().redrive());
    }

    /** Moves 1 to 50 dead letters back. The result's {@code skipped} lists those that stayed. */
    public Model.QueueCount redriveIds(List<String> ids) {
        return await(() -> async().redriveIds(ids));
    }

    /** Like {@link #redriveIds(List)}, but moves them to another queue. */
    public Model.QueueCount redriveIds(List<String> ids, String to) {
        return await(() -> async().redriveIds(ids, to));
    }

    /** Deletes the waiting messages, and returns their number. */
    public long purge() {
        return await(() -> async().purge());
    }

    public void delete() {
        await(() -> async().delete());
    }

    public Watch<Update<Model.Queue>> watch(WatchOption... options) {
        return ChangeFrames.watch(context, () -> Call.get(path), Model.Queue::fromJson, options);
    }

    @Override
    public Async async() {
        return new Async();
    }

    @Override
    Queue with(Source<Model.QueueMessage> changed) {
        return new Queue(changed);
    }

    /** The same calls, returning futures. */
    public final class Async extends Inbox.Async<Model.QueueMessage> {
        private Async() {
            super(Queue.this.source);
        }

        public CompletableFuture<Model.QueueSentItem> send(Message message, WriteOption... options) {
            Call call = Arguments.required("the message", message).toCall(path + "/messages");
            return context.sendMessage(
                    path,
                    WriteOption.apply(call, options),
                    json -> message.needsBatch()
                            ? Model.QueueSentMany.fromJson(json).items().get(0)
                            : Model.QueueSentItem.fromJson(json));
        }

        public CompletableFuture<Model.QueueSentItem> send(String text, WriteOption... options) {
            return send(Message.of(text), options);
        }

        public CompletableFuture<List<Model.QueueSentItem>> sendAll(List<Message> messages, WriteOption... options) {
            return context.call(
                    WriteOption.apply(Message.batch(path + "/messages", messages), options),
                    json -> Model.QueueSentMany.fromJson(json).items());
        }

        public CompletableFuture<Model.QueueSent> sendAndWait(Message message, Duration wait, WriteOption... options) {
            if (Arguments.required("the message", message).needsBatch()) {
                throw new InvalidException(
                        "a message that waits can only have headers with lowercase names and ASCII values");
            }
            Context.Deadline deadline = context.deadline(wait);
            // Each step keeps the first one's key, so it waits for the same item, even if that is released in between.
            Call call = WriteOption.apply(message.toCall(path + "/messages"), options);
            return context.start(cancellation -> Futures.repeat(() -> {
                // A request without a wait would not ask for its turn.
                Duration step = deadline.step(Context.WAIT_STEP);
                return context.send(call.waiting(step.toMillis() == 0 ? Duration.ofMillis(1) : step), cancellation)
                        .thenApply(response -> response.status() != 202 || deadline.hasPassed()
                                ? Optional.of(response.decode(Model.QueueSent::fromJson))
                                : Optional.empty());
            }));
        }

        public CompletableFuture<Void> ack(String receipt, WriteOption... options) {
            return context.run(WriteOption.apply(Call.post(path + "/ack").required("receipt", receipt), options));
        }

        public CompletableFuture<Optional<Model.QueueMessage>> message(String id) {
            Call call = Call.get(path + "/messages/" + Text.segment(id)).query("format", "json");
            return context.start(cancellation -> context.sendUnless(
                            call, cancellation, ErrorCode.MESSAGE_NOT_FOUND, ErrorCode.QUEUE_NOT_FOUND)
                    .thenApply(response -> response.map(found -> found.decode(Model.QueueMessage::fromJson))));
        }

        public CompletableFuture<Model.Queue> configure(Requests.QueueConfig config) {
            return resetConfig(List.of(), config);
        }

        public CompletableFuture<Model.Queue> resetConfig(List<String> names, Requests.QueueConfig config) {
            return context.call(Call.settings(path, names, config), Model.Queue::fromJson);
        }

        public CompletableFuture<Model.Queue> setFlow(Requests.QueueFlow flow) {
            return context.call(Call.post(path + "/flow").json(flow), Model.Queue::fromJson);
        }

        public CompletableFuture<Optional<Model.Queue>> show() {
            return context.find(Call.get(path), Model.Queue::fromJson, ErrorCode.QUEUE_NOT_FOUND);
        }

        public CompletableFuture<List<Model.QueueMessage>> items(Job<Model.QueueMessage> batch) {
            Model.QueueMessage message = Arguments.required("the batch", batch).message();
            if (!"batch".equals(message.role())) {
                throw new InvalidException("message " + message.id()
                        + " is not a batch; configure the barrier with the delivery \"batch\"");
            }
            return completedFuture(message.items());
        }

        public CompletableFuture<Optional<Broadcast>> receiveBroadcast(long after, Duration wait) {
            Context.Deadline deadline = context.deadline(wait);
            return context.start(cancellation -> Futures.repeat(() -> {
                Call call = Call.post(path + "/receive")
                        .unkeyed()
                        .query("after", after)
                        .waiting(deadline.step(Receiver.WAIT_STEP));
                return context.send(call, cancellation)
                        .thenApply(this::broadcastIn)
                        .thenApply(found ->
                                found.isPresent() || deadline.hasPassed() ? Optional.of(found) : Optional.empty());
            }));
        }

        private Optional<Broadcast> broadcastIn(Response response) {
            Model.QueueReceived received =
                    response.decodeIfPresent(Model.QueueReceived::fromJson).orElse(null);
            Long generation = received == null ? null : received.generation();
            if (generation == null) {
                return Optional.empty();
            }

            List<Model.QueueMessage> items = received.items();
            if (!items.isEmpty()) {
                Generations.checkWhole(items.size(), items.getFirst().size(), generation);
            }
            return Optional.of(new Broadcast(generation, items));
        }

        public CompletableFuture<Model.QueueControlled> signal(String signal) {
            return signal(signal, new WriteOption[0]);
        }

        public CompletableFuture<Model.QueueControlled> signal(String signal, WriteOption... options) {
            return control(Call.post(path + "/open").required("signal", signal), options);
        }

        public CompletableFuture<Model.QueueControlled> releaseGeneration(WriteOption... options) {
            return control(Call.post(path + "/open").flag("now", true), options);
        }

        public CompletableFuture<Model.QueueControlled> releaseNow() {
            return releaseGeneration();
        }

        public CompletableFuture<Model.QueueControlled> breakGeneration(String reason) {
            return breakGeneration(reason, new WriteOption[0]);
        }

        public CompletableFuture<Model.QueueControlled> breakGeneration(String reason, WriteOption... options) {
            return control(Call.post(path + "/break").query("reason", reason), options);
        }

        private CompletableFuture<Model.QueueControlled> control(Call call, WriteOption... options) {
            WriteOption.apply(call, options);
            Arrays.stream(options)
                    .filter(FencingToken.class::isInstance)
                    .findFirst()
                    .ifPresent(guard -> call.query("token", ((FencingToken) guard).token()));
            return context.call(call, Model.QueueControlled::fromJson);
        }

        public CompletableFuture<Model.QueueControlled> pause(WriteOption... options) {
            return context.call(
                    WriteOption.apply(Call.post(path + "/close"), options), Model.QueueControlled::fromJson);
        }

        public CompletableFuture<Model.QueueControlled> resume(WriteOption... options) {
            return context.call(WriteOption.apply(Call.post(path + "/open"), options), Model.QueueControlled::fromJson);
        }

        public CompletableFuture<Void> deleteMessage(String id, WriteOption... options) {
            return context.run(WriteOption.apply(Call.delete(path + "/messages/" + Text.segment(id)), options));
        }

        public CompletableFuture<Boolean> cancel(String dedupId, WriteOption... options) {
            return context.call(
                    cancelCall(dedupId, options),
                    json -> Model.Deleted.fromJson(json).deleted() > 0);
        }

        public CompletableFuture<Model.Deleted> cancelMessages(String dedupId, WriteOption... options) {
            return context.call(cancelCall(dedupId, options), Model.Deleted::fromJson);
        }

        private Call cancelCall(String dedupId, WriteOption... options) {
            return WriteOption.apply(Call.delete(path + "/messages").required("dedup_id", dedupId), options);
        }

        public CompletableFuture<List<Model.QueueMessage>> messages(MessageFilter filter) {
            Call call = Call.get(path + "/messages").queries(Arguments.required("the filter", filter).parameters);
            return context.list(call, Model.QueueMessage::fromJson);
        }

        public CompletableFuture<List<Model.QueueMessage>> deadLetters() {
            return messages(MessageFilter.all().state("dead"));
        }

        public CompletableFuture<Long> redrive() {
            return context.call(
                    Call.post(path + "/redrive"),
                    json -> Model.QueueCount.fromJson(json).count());
        }

        public CompletableFuture<Model.QueueCount> redriveIds(List<String> ids) {
            return context.call(redriveCall(ids), Model.QueueCount::fromJson);
        }

        public CompletableFuture<Model.QueueCount> redriveIds(List<String> ids, String to) {
            return context.call(redriveCall(ids).required("to", to), Model.QueueCount::fromJson);
        }

        private Call redriveCall(List<String> ids) {
            // A request without IDs would move all dead letters.
            Arguments.positive(
                    "the number of IDs", Arguments.required("the IDs", ids).size());
            return Call.post(path + "/redrive").query("id", ids);
        }

        public CompletableFuture<Long> purge() {
            return context.call(
                    Call.post(path + "/purge"),
                    json -> Model.QueueCount.fromJson(json).count());
        }

        public CompletableFuture<Void> delete() {
            return context.run(Call.delete(path));
        }
    }
}
