package coracle.client.internal.json;

import coracle.client.JsonResponse;
import coracle.client.Value;
import coracle.client.internal.concurrent.Durations;
import java.time.Duration;
import java.time.Instant;
import java.util.Base64;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/** Converts typed fields to the JSON trees that {@link Fields} reads. */
public final class Trees {
    private Trees() {}

    /** Builds an object from alternating names and values. It omits nulls. */
    public static Map<String, Object> object(@Nullable Object... fields) {
        var object = new LinkedHashMap<String, Object>();
        for (int at = 0; at < fields.length; at += 2) {
            Object field = fields[at + 1];
            if (field instanceof Value value) {
                object.putAll(object("value_base64", value.bytes(), "content_type", value.contentType()));
            } else if (field != null) {
                object.put((String) fields[at], tree(field));
            }
        }
        return object;
    }

    /** Returns null for an empty list, which stands for an absent one. */
    public static @Nullable List<?> unlessEmpty(@Nullable List<?> items) {
        return items == null || items.isEmpty() ? null : items;
    }

    private static @Nullable Object tree(@Nullable Object field) {
        return switch (field) {
            case JsonResponse response -> response.toJson();
            case List<?> items -> items.stream().map(Trees::tree).toList();
            case Map<?, ?> entries -> {
                var map = new LinkedHashMap<Object, @Nullable Object>();
                entries.forEach((key, item) -> map.put(key, tree(item)));
                yield map;
            }
            case Duration duration -> Durations.format(duration);
            case byte[] bytes -> Base64.getEncoder().encodeToString(bytes);
            case Instant instant -> instant.toString();
            case null, default -> field;
        };
    }
}
