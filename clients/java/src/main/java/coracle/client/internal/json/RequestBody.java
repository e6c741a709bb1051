package coracle.client.internal.json;

import coracle.client.Value;
import java.util.LinkedHashMap;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/** The base of the generated request bodies: the fields that have been set. */
public abstract class RequestBody {
    private final Map<String, Object> fields = new LinkedHashMap<>();

    protected RequestBody() {}

    protected final void set(String name, @Nullable Object value) {
        switch (value) {
            case null -> fields.remove(name);
            case Value stored -> fields.putAll(valueFields(stored));
            default -> fields.put(name, value);
        }
    }

    /** Returns the JSON fields that carry a stored value's exact bytes. */
    public static Map<String, Object> valueFields(Value value) {
        return Map.of("value_base64", value.bytes(), "content_type", value.contentType());
    }

    /** Returns a copy of the fields that have been set. */
    public static Map<String, Object> copyFields(RequestBody body) {
        return new LinkedHashMap<>(body.fields);
    }

    final Map<String, Object> fields() {
        return fields;
    }

    /** Shows only the names of the fields, because a value may be a secret. */
    @Override
    public String toString() {
        return getClass().getSimpleName() + fields.keySet();
    }
}
