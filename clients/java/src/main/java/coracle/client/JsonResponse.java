package coracle.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import coracle.client.internal.json.Json;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/** An object in a response. */
public interface JsonResponse {
    /**
     * Returns the fields under their names in the API, as maps, lists, strings, numbers and booleans. The type's
     * {@code fromJson} reads the result. Unlike {@code toString}, it includes secrets.
     */
    Map<String, Object> toJson();

    /** Returns {@link #toJson} as text. */
    default String toJsonString() {
        return new String(Json.write(toJson()), UTF_8);
    }

    /** Returns whether the other object has the same type and equal fields, as {@code equals} does. */
    default boolean contentEquals(@Nullable Object other) {
        return other instanceof JsonResponse response
                && getClass() == other.getClass()
                && toJson().equals(response.toJson());
    }
}
