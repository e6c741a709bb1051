package coracle.client.internal.transport;

import coracle.client.Value;
import coracle.client.errors.Effect;
import coracle.client.internal.Arguments;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.concurrent.Moment;
import coracle.client.internal.json.Json;
import coracle.client.internal.json.Text;
import java.net.URI;
import java.net.http.HttpRequest;
import java.time.Duration;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.StringJoiner;
import org.jspecify.annotations.Nullable;

/** One API request. It is built on one thread, and all its attempts share one idempotency key. */
public final class Call {
    private final String method;
    private final String path;
    private final Map<String, List<String>> query = new LinkedHashMap<>();
    private final Map<String, String> headers = new LinkedHashMap<>();
    private byte @Nullable [] body;
    private Duration wait = Duration.ZERO;
    private Duration headDelay = Duration.ZERO;
    private @Nullable Cancellation stopping;
    private boolean isKeyed;
    private boolean isAnonymous;
    private boolean failsFast;
    private volatile @Nullable String idempotencyKey;
    private volatile boolean mayHaveApplied;
    private volatile boolean needsOwnRequest;

    /** Creates a call for a path that is already percent-encoded. */
    public Call(String method, String path) {
        this.method = method;
        this.path = path;
        this.isKeyed = !isRead();
    }

    public static Call get(String path) {
        return new Call("GET", path);
    }

    public static Call post(String path) {
        return new Call("POST", path);
    }

    public static Call put(String path) {
        return new Call("PUT", path);
    }

    /** Creates a call that changes only the settings in {@code config}, and resets those in {@code reset}. */
    public static Call settings(String path, Collection<String> reset, Object config) {
        // Without merge, a server before 0.1.8 would silently reset the omitted settings.
        return put(path).flag("merge", true).required("reset", reset).json(config);
    }

    public static Call delete(String path) {
        return new Call("DELETE", path);
    }

    /** Creates a call for a key. The key goes into the query if a URL library or proxy would change it in a path. */
    public static Call forKey(String method, String key) {
        var path = new StringBuilder("/v1/kv");
        String folder = Text.checked("a key", key).endsWith("/") ? "/" : "";
        for (String segment : key.substring(0, key.length() - folder.length()).split("/", -1)) {
            if (segment.isEmpty() || segment.equals(".") || segment.equals("..")) {
                return new Call(method, "/v1/kv").query("key", key);
            }
            path.append('/').append(Text.segment(segment));
        }
        return new Call(method, path + folder);
    }

    /** Sets a parameter, or removes it if the value is null. A collection repeats it, and a map sends NAME.KEY. */
    public Call query(String name, @Nullable Object value) {
        if (name.equals("wait")) {
            wait = value instanceof Duration duration ? Durations.min(duration, Moment.FOREVER) : Duration.ZERO;
        }
        switch (value) {
            case null -> query.remove(name);
            case Map<?, ?> entries ->
                entries.forEach((key, item) -> query(name + "." + Text.escape(name, (String) key), item));
            case Collection<?> items ->
                query.put(name, items.stream().map(item -> encode(name, item)).toList());
            default -> query.put(name, List.of(encode(name, value)));
        }
        return this;
    }

    private static String encode(String name, Object value) {
        return value instanceof Duration duration ? Durations.format(duration) : Text.escape(name, value.toString());
    }

    /** Sets a parameter that must not be null. */
    public Call required(String name, @Nullable Object value) {
        return query(name, Arguments.required(name, value));
    }

    public Call queries(Map<String, ?> parameters) {
        parameters.forEach(this::query);
        return this;
    }

    /** Sets a parameter to {@code true}, or omits it. */
    public Call flag(String name, boolean isSet) {
        return query(name, isSet ? "true" : null);
    }

    public boolean has(String parameter) {
        return query.containsKey(parameter);
    }

    /** Sets {@code wait}, or omits it if it is zero. */
    public Call waiting(Duration duration) {
        return query("wait", duration.isZero() ? null : duration);
    }

    /** Sets a header, or removes it if the value is null. */
    public Call header(String name, @Nullable String value) {
        if (value == null) {
            headers.remove(name);
        } else {
            headers.put(name, Text.header("the header " + name, value));
        }
        return this;
    }

    /** Adds an item to a header that is a comma-separated list. */
    public Call appendHeader(String name, String item) {
        return header(name, headers.containsKey(name) ? headers.get(name) + ", " + item : item);
    }

    public Call json(Object tree) {
        body = Json.write(Arguments.required("the body", tree));
        return header("Content-Type", Value.JSON);
    }

    public Call value(Value value) {
        body = Arguments.required("the value", value).bytes();
        return header("Content-Type", value.contentType());
    }

    /** Sends no idempotency key, because repeating the call is harmless. */
    public Call unkeyed() {
        isKeyed = false;
        return this;
    }

    /** Sends no credentials. */
    public Call anonymous() {
        isAnonymous = true;
        return this;
    }

    /** Allows a retry only after an attempt with an unknown effect, because the caller has another way to proceed. */
    public Call failingFast() {
        failsFast = true;
        return this;
    }

    /** Shortens the attempts from the moment that {@code signal} is cancelled, unless the call has a wait. */
    public Call hurriedBy(Cancellation signal) {
        stopping = signal;
        return this;
    }

    Cancellation stopping() {
        return stopping != null && wait.isZero() ? stopping : new Cancellation();
    }

    boolean failsFast() {
        return failsFast;
    }

    /** Allows a stream's response to start this much later, because a proxy holds it back until it is complete. */
    public Call buffered(Duration delay) {
        headDelay = delay;
        return this;
    }

    public boolean isRead() {
        return method.equals("GET");
    }

    /** Returns the effect of an attempt that may have reached a node. */
    Effect effectIfSent() {
        return isRead() ? Effect.NONE : Effect.UNKNOWN;
    }

    /** Whether any failed attempt had an unknown effect, even if the call's error says that there was none. */
    public boolean mayHaveApplied() {
        return mayHaveApplied;
    }

    void noteUnknownEffect() {
        mayHaveApplied = true;
    }

    /** Whether a shared request has failed in a way that another one would repeat. */
    boolean needsOwnRequest() {
        return needsOwnRequest;
    }

    void requireOwnRequest() {
        needsOwnRequest = true;
    }

    boolean isAnonymous() {
        return isAnonymous;
    }

    Duration waitTime() {
        return wait;
    }

    Duration headDelay() {
        return headDelay;
    }

    /** Returns how long a healthy node may take before its response is due. */
    Duration idleTime() {
        return wait.plus(headDelay);
    }

    boolean lacksIdempotencyKey() {
        return isKeyed && idempotencyKey == null;
    }

    /** Makes the next send a new request for the cluster. */
    public void forgetIdempotencyKey() {
        idempotencyKey = null;
    }

    /** Sets the key for all attempts. One that is set before the call is sent is never replaced. */
    public void setIdempotencyKey(String key) {
        idempotencyKey = key;
    }

    /** Returns this call with another wait, for one attempt. */
    Call withWait(Duration duration) {
        if (duration.equals(wait)) {
            return this;
        }
        var copy = new Call(method, path);
        copy.query.putAll(query);
        copy.headers.putAll(headers);
        copy.body = body;
        copy.headDelay = headDelay;
        copy.isKeyed = isKeyed;
        copy.isAnonymous = isAnonymous;
        copy.idempotencyKey = idempotencyKey;
        return copy.waiting(duration);
    }

    int bodyBytes() {
        return body == null ? 0 : body.length;
    }

    /** Returns this call as part of a shared request. It has the same idempotency fingerprint as its own request. */
    Map<String, Object> toCombinedSend() {
        var fields = new LinkedHashMap<>(headers);
        fields.put("Idempotency-Key", Objects.requireNonNull(idempotencyKey));
        return Map.of("query", queryString(), "headers", fields, "base64", Objects.requireNonNull(body));
    }

    private String queryString() {
        var parameters = new StringJoiner("&");
        query.forEach((name, values) -> values.forEach(value -> parameters.add(name + "=" + value)));
        return parameters.toString();
    }

    HttpRequest toRequest(String endpoint, String base, @Nullable String token, ClusterId cluster, SendGate gate) {
        String parameters = queryString();
        String url = base + path + (parameters.isEmpty() ? "" : "?" + parameters);
        var publisher =
                body == null ? HttpRequest.BodyPublishers.noBody() : HttpRequest.BodyPublishers.ofByteArray(body);
        var request = HttpRequest.newBuilder(URI.create(url))
                .method(method, gate.guard(publisher))
                .header("Coracle-Values", "base64");
        headers.forEach(request::header);

        if (!base.equals(endpoint)) {
            // A node reports no silent member to a client that seems to know only the node's own address.
            request.header("Via", "1.1 coracle-java");
        }
        if (idempotencyKey != null) {
            request.header("Idempotency-Key", idempotencyKey);
        }
        if (!cluster.header().isEmpty()) {
            request.header(ClusterId.HEADER, cluster.header());
        }
        if (token != null) {
            request.header("Authorization", "Bearer " + token);
        }

        return request.build();
    }

    @Override
    public String toString() {
        return method + " " + path;
    }
}
