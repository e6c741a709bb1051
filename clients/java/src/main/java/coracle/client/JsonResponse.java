package coracle.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import coracle.client.internal.json.Json;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/** An object in a response. These methods cover all its fields, also those that are not components of its record. */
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

    /** Returns whether the other object has the same type, and all fields are equal at any depth. */
    default boolean contentEquals(@Nullable Object other) {
        return other instanceof JsonResponse response
                && getClass() == other.getClass()
                && toJson().equals(response.toJson());
    }
}
