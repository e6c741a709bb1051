package coracle.client.internal.json;

import java.lang.ref.Reference;
import java.lang.ref.ReferenceQueue;
import java.lang.ref.WeakReference;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ConcurrentHashMap;
import org.jspecify.annotations.Nullable;

/**
 * Stores a field that was added to a released record. A new component would break the record's constructor and patterns,
 * and a record has no other instance fields, so the values are kept here, by the identity of their record.
 */
public final class AddedField<T extends @Nullable Object> {
    private final Map<Key, T> values = new ConcurrentHashMap<>();
    private final ReferenceQueue<Record> collected = new ReferenceQueue<>();
    private final T absent;

    /** Creates a field whose value is {@code absent} until it is set. That value takes no memory. */
    public AddedField(T absent) {
        this.absent = absent;
    }

    public T get(Record owner) {
        T value = values.getOrDefault(new Key(owner, null), absent);
        // Otherwise the owner could be collected during the lookup.
        Reference.reachabilityFence(owner);
        return value;
    }

    /** Sets the field of a new record, and drops the values of records that have been collected. */
    public void set(Record owner, T value) {
        for (var key = collected.poll(); key != null; key = collected.poll()) {
            values.remove(key);
        }
        if (!Objects.equals(value, absent)) {
            values.put(new Key(owner, collected), value);
        }
    }

    /** Compares by identity, because equal records can have different added fields. */
    private static final class Key extends WeakReference<Record> {
        private final int hash;

        Key(Record owner, @Nullable ReferenceQueue<Record> queue) {
            super(owner, queue);
            hash = System.identityHashCode(owner);
        }

        @Override
        public int hashCode() {
            return hash;
        }

        @Override
        public boolean equals(@Nullable Object other) {
            Record owner = get();
            return other == this || (owner != null && other instanceof Key key && key.refersTo(owner));
        }
    }
}
