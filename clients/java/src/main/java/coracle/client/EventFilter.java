package coracle.client;

import coracle.client.internal.Arguments;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** Selects the events of {@link Coracle#history} or {@link Coracle#changes}. It is immutable, so each method returns a new filter. */
public final class EventFilter {
    final Map<String, Object> parameters;

    private EventFilter(Map<String, Object> parameters) {
        this.parameters = parameters;
    }

    /** Returns the filter that selects everything. */
    public static EventFilter all() {
        return new EventFilter(Map.of());
    }

    /** Selects resource types, such as {@code locks} and {@code kv}. */
    public EventFilter families(String... families) {
        return with("family", commas("families", families));
    }

    /** Selects the names and keys that start with a prefix. */
    public EventFilter prefix(String prefix) {
        return with("prefix", prefix);
    }

    /** Selects the object with exactly this name: the key for {@code kv}, or the ID for {@code sessions}. */
    public EventFilter name(String name) {
        return with("name", name);
    }

    /** Selects one message, instance, member or subscription. Only the history accepts this. */
    public EventFilter item(String item) {
        return with("item", item);
    }

    /** Selects operations, such as {@code acquired} and {@code broken}. Only the history accepts this. */
    public EventFilter ops(String... ops) {
        return with("op", commas("ops", ops));
    }

    /** Selects the changes that a user or token made, such as {@code user:ann}. Only the history accepts this. */
    public EventFilter principal(String principal) {
        return with("principal", principal);
    }

    /** Returns the values of the parameter: one that joins all names, or none, which selects everything. */
    private static List<String> commas(String what, String... names) {
        return Arguments.required(what, names).length == 0 ? List.of() : List.of(String.join(",", names));
    }

    private EventFilter with(String name, Object value) {
        var changed = new HashMap<>(parameters);
        changed.put(name, Arguments.required(name, value));
        return new EventFilter(changed);
    }
}
