package coracle.spring.integration;

import coracle.client.Claim;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/** The locks that the calling thread holds, by key. A thread that holds none has no entry. */
final class ThreadHolds {
    /** A claim, and how often the thread still has to unlock it. */
    record Hold(Claim claim, long count) {}

    private final ThreadLocal<@Nullable Map<String, Hold>> holds = new ThreadLocal<>();

    @Nullable
    Hold find(String key) {
        var own = holds.get();
        return own == null ? null : own.get(key);
    }

    List<Claim> claims() {
        var own = holds.get();
        return own == null ? List.of() : own.values().stream().map(Hold::claim).toList();
    }

    /** Records a hold, or forgets it if the count is zero. */
    void set(String key, Claim claim, long count) {
        var own = holds.get();
        if (own == null) {
            own = new HashMap<>();
            holds.set(own);
        }
        own.compute(key, (same, old) -> count == 0 ? null : new Hold(claim, count));
        if (own.isEmpty()) {
            holds.remove();
        }
    }
}
