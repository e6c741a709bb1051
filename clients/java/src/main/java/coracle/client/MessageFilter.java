package coracle.client;

import coracle.client.internal.Arguments;
import java.util.HashMap;
import java.util.Map;

/** Selects the messages of {@link Queue#messages}. It is immutable, so each method returns a new filter. */
public final class MessageFilter {
    final Map<String, Object> parameters;

    private MessageFilter(Map<String, Object> parameters) {
        this.parameters = parameters;
    }

    /** Returns the filter that selects everything. */
    public static MessageFilter all() {
        return new MessageFilter(Map.of());
    }

    /** Selects a state, such as {@code ready} or {@code in_flight}. The state {@code dead} selects the dead letters. */
    public MessageFilter state(String state) {
        return with("state", state);
    }

    /** Selects the message with this ID, or the dead letter that had it in its original queue. */
    public MessageFilter id(String id) {
        return with("id", id);
    }

    /** Selects the items of a barrier queue's generation, in order. It cannot be combined with {@link #state}. */
    public MessageFilter generation(long generation) {
        return with("generation", generation);
    }

    /** Selects the messages of a group. */
    public MessageFilter group(String group) {
        return with("group", group);
    }

    /** Selects the messages that were sent with this {@link Message#dedupId}. */
    public MessageFilter dedupId(String dedupId) {
        return with("dedup_id", dedupId);
    }

    /** Selects the messages with this text in the value, IDs, group, headers or failure reason, ignoring case. */
    public MessageFilter contains(String text) {
        return with("contains", text);
    }

    /** Cuts each value to this many bytes, and marks such a message as {@code truncated}. */
    public MessageFilter preview(int bytes) {
        return with("preview", bytes);
    }

    private MessageFilter with(String name, Object value) {
        var changed = new HashMap<>(parameters);
        changed.put(name, Arguments.required(name, value));
        return new MessageFilter(changed);
    }
}
