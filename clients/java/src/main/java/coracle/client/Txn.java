package coracle.client;

import static coracle.client.internal.concurrent.Blocking.await;

import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.client.internal.Arguments;
import coracle.client.internal.Context;
import coracle.client.internal.json.Text;
import coracle.client.internal.transport.Call;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;

/**
 * Builds a transaction: if all conditions are true, its operations run atomically. Operations that follow {@link
 * #otherwise} run if a condition is false. A builder is not thread-safe.
 */
public final class Txn {
    /** How a counter is compared. */
    public enum Is {
        EQUAL,
        NOT_EQUAL,
        LESS,
        GREATER
    }

    private final Context context;
    private final List<Requests.Compare> conditions = new ArrayList<>();
    private final Branch then = new Branch(new ArrayList<>(), new ArrayList<>());
    private final Branch otherwise = new Branch(new ArrayList<>(), new ArrayList<>());
    private Branch current = then;

    private record Branch(List<Requests.Operation> operations, List<Job<?>> acknowledged) {}

    Txn(Context context) {
        this.context = context;
    }

    public Txn whenExists(String key) {
        return when(onKey(key).exists(true));
    }

    public Txn whenAbsent(String key) {
        return when(onKey(key).exists(false));
    }

    /** Requires that the key was last modified at {@code revision}. */
    public Txn whenRevision(String key, long revision) {
        return when(onKey(key).modRevision(revision));
    }

    /** Requires that the key has exactly these bytes. */
    public Txn whenValue(String key, Value value) {
        return when(onKey(key).valueBytes(Arguments.required("the value", value).bytes()));
    }

    public Txn whenCounter(String counter, Is comparison, long value) {
        String is = Arguments.required("the comparison", comparison).name().toLowerCase(Locale.ROOT);
        return when(new Requests.Compare()
                .counter(Text.checked("the counter", counter))
                .is(is)
                .value(value));
    }

    /** Adds any condition that the API has. */
    public Txn when(Requests.Compare condition) {
        conditions.add(Arguments.required("the condition", condition));
        return this;
    }

    /** Makes the following operations run if a condition is false. */
    public Txn otherwise() {
        current = otherwise;
        return this;
    }

    public Txn get(String key) {
        return operation(onKey("get", key));
    }

    public Txn put(String key, Value value) {
        return put(key, value, new WriteOption[0]);
    }

    public Txn put(String key, String text) {
        return put(key, Value.of(text));
    }

    /** Writes a key with a deadline or a session, such as {@link WriteOption#expiresIn}. */
    public Txn put(String key, Value value, WriteOption... options) {
        return operation(WriteOption.apply(onKey("put", key).value(Arguments.required("the value", value)), options));
    }

    public Txn put(String key, String text, WriteOption... options) {
        return put(key, Value.of(text), options);
    }

    public Txn delete(String key) {
        return operation(onKey("delete", key));
    }

    public Txn deletePrefix(String prefix) {
        return operation(new Requests.Operation().op("delete").prefix(Text.checked("the prefix", prefix)));
    }

    public Txn add(String counter, long delta) {
        return operation(new Requests.Operation()
                .op("add")
                .counter(Text.checked("the counter", counter))
                .delta(delta));
    }

    public Txn send(String queue, Message message) {
        return operation(Arguments.required("the message", message)
                .toOperation()
                .op("send")
                .queue(Text.checked("the queue", queue)));
    }

    public Txn publish(String topic, Message message) {
        return operation(Arguments.required("the message", message)
                .toOperation()
                .op("publish")
                .topic(Text.checked("the topic", topic)));
    }

    /** Acknowledges a job together with its result. If the job is no longer ours, nothing is written. */
    public Txn ack(Job<?> job) {
        operation(Arguments.required("the job", job).ackOperation());
        current.acknowledged().add(job);
        return this;
    }

    /** Adds any operation that the API has. */
    public Txn operation(Requests.Operation operation) {
        current.operations().add(Arguments.required("the operation", operation));
        return this;
    }

    /** Runs the transaction. A false condition is not an error, so check {@code succeeded()}. */
    public Model.TxnResult commit(WriteOption... options) {
        return await(() -> commitAsync(options));
    }

    public CompletableFuture<Model.TxnResult> commitAsync(WriteOption... options) {
        var body = new Requests.Txn().when(conditions).then(then.operations()).otherwise(otherwise.operations());
        Call call = WriteOption.apply(Call.post("/v1/txn").json(body), options);
        var ifTrue = List.copyOf(then.acknowledged());
        var ifFalse = List.copyOf(otherwise.acknowledged());
        var jobs = Stream.concat(ifTrue.stream(), ifFalse.stream()).distinct().toList();
        return context.start(cancellation -> {
            jobs.forEach(job -> job.delivery().beginSettling());
            return context.send(call, cancellation)
                    .thenApply(response -> response.decode(Model.TxnResult::fromJson))
                    .whenComplete((result, error) -> jobs.forEach(job -> job.delivery()
                            .endSettling(error == null && (result.succeeded() ? ifTrue : ifFalse).contains(job))));
        });
    }

    private static Requests.Compare onKey(String key) {
        return new Requests.Compare().key(Text.checked("a key", key));
    }

    private static Requests.Operation onKey(String op, String key) {
        return new Requests.Operation().op(op).key(Text.checked("a key", key));
    }
}
