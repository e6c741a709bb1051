package coracle.client.internal.json;

import java.util.concurrent.atomic.AtomicReferenceArray;
import java.util.function.Function;

/**
 * Remembers the immutable results of a slow parser for a few recent texts. The messages of one response mostly repeat the
 * same times and durations.
 */
final class RecentTexts<T> implements Function<String, T> {
    private static final int SLOTS = 64;

    private record Parsed<T>(String text, T value) {}

    private final Function<String, T> parser;
    private final AtomicReferenceArray<Parsed<T>> recent = new AtomicReferenceArray<>(SLOTS);

    RecentTexts(Function<String, T> parser) {
        this.parser = parser;
    }

    @Override
    public T apply(String text) {
        int slot = Math.floorMod(text.hashCode(), SLOTS);
        Parsed<T> known = recent.get(slot);
        if (known != null && known.text().equals(text)) {
            return known.value();
        }

        T value = parser.apply(text);
        recent.set(slot, new Parsed<>(text, value));
        return value;
    }
}
