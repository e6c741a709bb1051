package coracle.client;

import coracle.client.internal.Arguments;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.json.Text;
import coracle.client.internal.transport.Call;
import java.time.Duration;
import java.util.function.Consumer;

/** A condition or setting of a write. The server rejects one that the write does not support. */
public sealed class WriteOption permits FencingToken {
    private final Consumer<Call> change;

    WriteOption(Consumer<Call> change) {
        this.change = change;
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
        String id = Arguments.required("the session", session).id();
        return new WriteOption(call -> call.query("session", id));
    }

    /** Deletes the key after {@code ttl}. Nothing renews it. */
    public static WriteOption ttl(Duration ttl) {
        Duration checked = Durations.positive("the TTL", ttl);
        return new WriteOption(call -> call.query("ttl", checked));
    }

    /** Leaves the key attached to its current session. */
    public static WriteOption keepSession() {
        return new WriteOption(call -> call.flag("keep_session", true));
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
}
