package coracle.client;

import coracle.client.errors.InvalidException;
import coracle.client.generated.Requests;
import coracle.client.internal.Arguments;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.json.RequestBody;
import coracle.client.internal.json.Text;
import coracle.client.internal.transport.Call;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.regex.Pattern;

/** A message to send to a queue or publish to a topic. It is immutable, and the server rejects options that do not apply. */
public final class Message {
    private static final Pattern HEADER_NAME = Pattern.compile("[a-z0-9-]+");
    private static final Pattern HEADER_VALUE = Pattern.compile("[!-~]([ -~]*[!-~])?");

    private final Value value;
    private final Map<String, Object> options;
    private final Map<String, String> headers;

    private Message(Value value, Map<String, Object> options, Map<String, String> headers) {
        this.value = value;
        this.options = options;
        this.headers = headers;
    }

    public static Message of(Value value) {
        return new Message(Arguments.required("the value", value), Map.of(), Map.of());
    }

    public static Message of(String text) {
        return of(Value.of(text));
    }

    /** Adds a header, which arrives unchanged. In a topic, its name is limited to lowercase letters, digits and dashes. */
    public Message header(String name, String text) {
        var changed = new TreeMap<>(headers); // A request that repeats an idempotency key must be identical.
        changed.put(Text.checked("a header's name", name), Text.checked("a header's value", text));
        return new Message(value, options, changed);
    }

    /** Removes the message if it is not consumed within {@code ttl}. */
    public Message ttl(Duration ttl) {
        return with("ttl", Durations.positive("the TTL", ttl));
    }

    /** In a queue, messages of one group are processed one at a time, in order. */
    public Message group(String group) {
        return with("group", Text.checked("the group", group));
    }

    /** In a queue of kind {@code priority}, higher priorities (0 to 9) are delivered first. */
    public Message priority(int priority) {
        return with("priority", (long) priority);
    }

    /** In a queue, delays the first delivery. */
    public Message delay(Duration delay) {
        return with("delay", Durations.checked("the delay", delay));
    }

    /** In a queue, sends with the same ID within the deduplication window count as one message. */
    public Message dedupId(String id) {
        return with("dedup_id", Text.checked("the deduplication ID", id));
    }

    /** In a barrier queue, an item's ID counts once per generation. Send it with {@link WriteOption#generation}. */
    public Message id(String id) {
        return with("id", Text.checked("the ID", id));
    }

    /** In a topic, {@code max_per_key} keeps only the newest messages with this key. */
    public Message key(String key) {
        return with("key", Text.checked("the key", key));
    }

    private Message with(String name, Object option) {
        var changed = new LinkedHashMap<>(options);
        changed.put(name, option);
        return new Message(value, changed, headers);
    }

    /** Whether it needs a batch body, because HTTP headers would change the case or the encoding of its own. */
    boolean needsBatch() {
        return !headers.isEmpty()
                && !headers.entrySet().stream()
                        .allMatch(header -> HEADER_NAME.matcher(header.getKey()).matches()
                                && HEADER_VALUE.matcher(header.getValue()).matches());
    }

    Call toCall(String path) {
        if (needsBatch()) {
            return batch(path, List.of(this));
        }
        Call call = Call.post(path).queries(options).value(value);
        headers.forEach((name, text) -> call.header("Coracle-Meta-" + name, text));
        return call;
    }

    static Call batch(String path, List<Message> messages) {
        var items = Arguments.required("the messages", messages).stream()
                .map(message -> Arguments.required("a message", message).toItem());
        return Call.post(path).flag("batch", true).json(Map.of("items", items.toList()));
    }

    private Map<String, Object> toItem() {
        var item = new LinkedHashMap<>(options);
        item.putAll(RequestBody.valueFields(value));
        item.put("headers", headers);
        return item;
    }

    Requests.Operation toOperation() {
        if (options.containsKey("id")) {
            throw new InvalidException(
                    "a transaction cannot send a message with an id; use dedupId, or send it directly");
        }
        var operation = new Requests.Operation()
                .value(value)
                .headers(headers.isEmpty() ? null : headers)
                .ttl((Duration) options.get("ttl"))
                .delay((Duration) options.get("delay"))
                .group((String) options.get("group"))
                .dedupId((String) options.get("dedup_id"))
                .messageKey((String) options.get("key"));
        return options.get("priority") instanceof Long priority ? operation.priority(priority) : operation;
    }

    @Override
    public String toString() {
        return "Message[" + value + ", " + options + "]";
    }
}
