package coracle.client;

import coracle.client.errors.InvalidException;
import coracle.client.generated.Requests;
import coracle.client.internal.Arguments;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.json.Text;
import coracle.client.internal.transport.Call;
import java.time.Duration;
import java.time.Instant;
import java.util.function.Consumer;

/** A condition or setting of a write. The server rejects one that the write does not support. */
public sealed class WriteOption permits FencingToken {
    private final Consumer<Call> change;
    private final Consumer<Requests.Operation> changeInTxn;

    WriteOption(Consumer<Call> change) {
        this(change, operation -> {
            throw new InvalidException("a transaction's put takes only the options expiresIn, expiresAt, keepExpiry,"
                    + " session and keepSession; use a condition, or pass the option to commit");
        });
    }

    private WriteOption(Consumer<Call> change, Consumer<Requests.Operation> changeInTxn) {
        this.change = change;
        this.changeInTxn = changeInTxn;
    }

    /** Writes only if the key or counter was last modified at {@code revision}; otherwise {@code revision_mismatch}. */
    public static WriteOption ifMatch(long revision) {
        return new WriteOption(call -> call.query("if_match", revision));
    }

    /** Writes only if the key or counter does not exist. */
    public static WriteOption ifAbsent() {
        return new WriteOption(call -> call.query("if_none_match", "*"));
    }

    /** Attaches a key, or an item of a barrier queue, to a session. It is removed when the session ends. */
    public static WriteOption session(Session session) {
        String id = Arguments.required("the session", session).passOn();
        return new WriteOption(call -> call.query("session", id), put -> put.session(id));
    }

    /** Deletes the key after {@code ttl}. Nothing renews it. For a fixed deadline, use {@link #expiresIn}. */
    public static WriteOption ttl(Duration ttl) {
        Duration checked = Durations.positive("the TTL", ttl);
        return new WriteOption(call -> call.query("ttl", checked));
    }

    /** Gives the key a deadline, from a second to 100 years ahead, which survives failovers and restarts. */
    public static WriteOption expiresIn(Duration time) {
        Duration checked = Durations.positive("the time until the deadline", time);
        return new WriteOption(call -> call.query("expires_in", checked), put -> put.expiresIn(checked));
    }

    /** Like {@link #expiresIn}, with a time that must be in the future. */
    public static WriteOption expiresAt(Instant deadline) {
        Instant checked = Arguments.required("the deadline", deadline);
        return new WriteOption(call -> call.query("expires_at", checked), put -> put.expiresAt(checked));
    }

    /**
     * Keeps the key's current deadline or session, which a put otherwise replaces. If the key has neither, {@link
     * #expiresIn} or {@link #expiresAt} applies.
     */
    public static WriteOption keepExpiry() {
        return new WriteOption(call -> call.flag("keep_expiry", true), put -> put.keepExpiry(true));
    }

    /** Leaves the key attached to its current session. */
    public static WriteOption keepSession() {
        return new WriteOption(call -> call.flag("keep_session", true), put -> put.keepSession(true));
    }

    /** Includes the key's previous entry in the result. */
    public static WriteOption returnPrevious() {
        return new WriteOption(call -> call.query("return", "previous"));
    }

    /** Stores a comment with the versions that the write creates under a versioned prefix. */
    public static WriteOption comment(String text) {
        String checked = Text.checked("the comment", text);
        return new WriteOption(call -> call.query("comment", checked));
    }

    /** Rolls back only if no selected key has changed after {@code revision}; otherwise {@code revision_mismatch}. */
    public static WriteOption ifUnchangedSince(long revision) {
        return new WriteOption(call -> call.query("if_unchanged_since", revision));
    }

    /**
     * Sends to this generation of a barrier queue, and never to another; otherwise {@code generation_mismatch}. An item
     * with an {@link Message#id} can then be resent at any time. Read the number from the queue.
     */
    public static WriteOption generation(long generation) {
        return new WriteOption(call -> call.query("generation", generation));
    }

    /** Makes a send remove the waiting message with the same {@link Message#dedupId}, instead of being a duplicate. */
    public static WriteOption replace() {
        return new WriteOption(call -> call.flag("replace", true));
    }

    /**
     * Gives the write your own idempotency key, so that a restarted process can repeat it without a second effect. The
     * cluster remembers a key for an hour, and rejects it with {@code idempotency_key_reused} for a different request.
     */
    public static WriteOption idempotencyKey(String key) {
        String checked = Text.header("the idempotency key", key);
        return new WriteOption(call -> call.setIdempotencyKey(checked));
    }

    /** Publishes only if the topic's last sequence number is {@code seq}; otherwise {@code seq_mismatch}. */
    public static WriteOption expectLastSeq(long seq) {
        return new WriteOption(call -> call.query("expect_last_seq", seq));
    }

    /** Decides what breaking a generation does with its items: {@code carry_over}, {@code dead_letter} or {@code drop}. */
    public static WriteOption onBreak(String action) {
        String checked = Text.checked("the action", action);
        return new WriteOption(call -> call.query("items", checked));
    }

    static Call apply(Call call, WriteOption... options) {
        for (WriteOption option : Arguments.required("the options", options)) {
            Arguments.required("an option", option).change.accept(call);
        }
        return call;
    }

    static Requests.Operation apply(Requests.Operation put, WriteOption... options) {
        for (WriteOption option : Arguments.required("the options", options)) {
            Arguments.required("an option", option).changeInTxn.accept(put);
        }
        return put;
    }
}
