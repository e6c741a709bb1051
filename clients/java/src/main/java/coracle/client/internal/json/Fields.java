package coracle.client.internal.json;

import static java.nio.charset.StandardCharsets.UTF_8;

import coracle.client.Value;
import coracle.client.errors.Effect;
import coracle.client.errors.InvalidException;
import coracle.client.errors.ProtocolException;
import coracle.client.internal.concurrent.Durations;
import java.time.DateTimeException;
import java.time.Duration;
import java.time.Instant;
import java.util.Base64;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/** Reads typed fields from a JSON object. A missing or mistyped field is a {@link ProtocolException}. */
public final class Fields {
    /** Converts a JSON value, or returns null if it has another type. */
    public interface Reader<T> {
        @Nullable
        T read(Object json);
    }

    public static final Reader<Object> ANY = json -> json;
    public static final Reader<String> STRING = json -> json instanceof String text ? text : null;
    public static final Reader<Long> LONG = json -> json instanceof Long number ? number : null;
    public static final Reader<Double> DOUBLE = json -> json instanceof Number number ? number.doubleValue() : null;
    public static final Reader<Boolean> BOOLEAN = json -> json instanceof Boolean flag ? flag : null;
    public static final Reader<Duration> DURATION = parsed(new RecentTexts<>(Durations::parse));
    public static final Reader<Instant> INSTANT = parsed(new RecentTexts<>(Instant::parse));
    private static final Reader<byte[]> BASE64 = parsed(Base64.getDecoder()::decode);
    public static final Reader<byte[]> BYTES = json -> json instanceof byte[] raw ? raw : BASE64.read(json);

    private final Map<?, ?> object;

    public Fields(Map<?, ?> object) {
        this.object = object;
    }

    /** Returns these fields, with the named settings also inside {@code config}. */
    public Fields withInConfig(String... settings) {
        if (!(object.get("config") instanceof Map<?, ?> sent)) {
            return this;
        }
        var config = new LinkedHashMap<Object, @Nullable Object>(sent);
        for (String name : settings) {
            config.putIfAbsent(name, object.get(name));
        }
        var completed = new LinkedHashMap<Object, @Nullable Object>(object);
        completed.put("config", config);
        return new Fields(completed);
    }

    private static <T> Reader<T> parsed(Function<String, T> parser) {
        return json -> {
            try {
                return json instanceof String text ? parser.apply(text) : null;
            } catch (IllegalArgumentException | DateTimeException | InvalidException malformed) {
                return null;
            }
        };
    }

    public static <T> Reader<T> struct(Function<Map<?, ?>, T> decoder) {
        return json -> json instanceof Map<?, ?> fields ? decoder.apply(fields) : null;
    }

    public <T> @Nullable T optional(String name, Reader<T> reader) {
        Object json = object.get(name);
        return json == null ? null : convert(name, json, reader);
    }

    public <T> T required(String name, Reader<T> reader) {
        return convert(name, object.get(name), reader);
    }

    /** Reads a boolean that is false when absent. */
    public boolean flag(String name) {
        return Boolean.TRUE.equals(optional(name, BOOLEAN));
    }

    /** Reads a list that is empty when absent. */
    public <T> List<T> list(String name, Reader<T> reader) {
        List<?> items = optional(name, json -> json instanceof List<?> list ? list : null);
        return items == null
                ? List.of()
                : items.stream().map(item -> convert(name, item, reader)).toList();
    }

    /** Reads a map that is empty when absent. */
    public <T> Map<String, T> map(String name, Reader<T> reader) {
        Map<?, ?> entries = optional(name, struct(fields -> fields));
        if (entries == null) {
            return Map.of();
        }
        var map = new LinkedHashMap<String, T>();
        entries.forEach((key, item) -> map.put((String) key, convert(name, item, reader)));
        return Collections.unmodifiableMap(map);
    }

    /** Reads the stored value, which spans several fields. */
    public @Nullable Value value() {
        String contentType = optional("content_type", STRING);
        byte[] bytes = optional(object.containsKey("value_base64") ? "value_base64" : "exact_base64", BYTES);
        if (bytes != null) {
            return Value.of(bytes, contentType == null ? Value.BYTES : contentType);
        }

        if (!object.containsKey("value")) {
            return null;
        }
        // The server makes the values of counter and service events itself, so they have no stored bytes to preserve.
        if (contentType == null || "services".equals(object.get("family"))) {
            return Value.of(Json.write(object.get("value")), Value.JSON);
        }

        String essence = contentType.split(";", -1)[0].strip().toLowerCase(Locale.ROOT);
        if (essence.equals(Value.JSON) || essence.endsWith("+json")) {
            throw new ProtocolException(
                    "the server sent a JSON value inline, so its exact bytes are unknown; upgrade the server, and let any"
                            + " proxy pass the Coracle-Values header",
                    Effect.NONE);
        }
        return Value.of(required("value", STRING).getBytes(UTF_8), contentType);
    }

    private static <T> T convert(String name, @Nullable Object json, Reader<T> reader) {
        T value = json == null ? null : reader.read(json);
        if (value == null) {
            throw new ProtocolException(
                    "the response's field \"" + name + "\" is " + (json == null ? "missing" : "malformed")
                            + "; check that the URL is that of a Coracle node",
                    Effect.NONE);
        }
        return value;
    }
}
