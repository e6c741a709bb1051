package coracle.client.internal.transport;

import coracle.client.errors.Effect;
import coracle.client.internal.Engine;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import org.jspecify.annotations.Nullable;

/**
 * Keeps a client on one cluster when its endpoints lead to several.
 *
 * <p>The first response chooses the cluster. Later requests name it, so a node of another cluster rejects them without
 * executing them. The client switches to that cluster at once if it has a newer epoch, and otherwise only if it has
 * replaced the chosen one at all endpoints.
 */
final class Affinity {
    /** How long the chosen cluster must be gone before a return to an earlier one. One endpoint can lead to both. */
    private static final Duration SWITCH_DELAY = Duration.ofSeconds(5);
    /** The same for a cluster that the chosen one replaced by a restore. */
    private static final Duration UNDONE_RESTORE_DELAY = Duration.ofMinutes(1);

    private static final int MAX_LEFT = 8;

    private final int endpoints;
    /** The endpoints whose last response was from the chosen cluster. */
    private final Set<String> withChosen = new HashSet<>();
    /** For each endpoint, the route on which another cluster first responded since the chosen one last did. */
    private final Map<String, Long> withOther = new HashMap<>();

    private final Deque<ClusterId> left = new ArrayDeque<>();
    private final Set<Runnable> listeners = ConcurrentHashMap.newKeySet();
    private final AtomicBoolean mustNotify = new AtomicBoolean();
    private long missingSinceNanos;
    private volatile ClusterId chosen = ClusterId.UNKNOWN;
    private volatile @Nullable String conflict;

    Affinity(int endpoints) {
        this.endpoints = endpoints;
    }

    ClusterId chosen() {
        return chosen;
    }

    Runnable onSwitch(Runnable listener) {
        listeners.add(listener);
        return () -> listeners.remove(listener);
    }

    /** Returns why an endpoint is avoided, until the chosen cluster responds again. */
    @Nullable
    String conflict() {
        return conflict;
    }

    /** Returns a failure if the response to a request for the {@code expected} cluster must not be used. */
    @Nullable
    AttemptFailure check(Response response, ClusterId expected) {
        String header = response.header(ClusterId.HEADER).orElse("");
        ClusterId seen = header.equals(expected.header()) ? expected : ClusterId.parse(header);
        if (seen.id().isEmpty()) {
            return null;
        }

        boolean wasRejected = response.status() == 410 && expected.conflictsWith(seen);
        boolean isChosen = observe(response.route(), seen, System.nanoTime());
        if (mustNotify.compareAndSet(true, false)) {
            List.copyOf(listeners).forEach(Runnable::run);
        }

        if (isChosen && !wasRejected) {
            return null;
        }
        var failure = AttemptFailure.unreachable(
                response.call() + ": " + describe(response.route(), seen),
                wasRejected ? Effect.NONE : response.call().effectIfSent(),
                null);
        return isChosen ? failure.toRepeat() : failure;
    }

    private static String describe(Routes.Route route, ClusterId seen) {
        return route.endpoint() + " belongs to a different cluster (" + seen.header()
                + ") than the one in use; remove it from the URLs, or stop that cluster";
    }

    /** Records a response. Returns whether it is from the cluster that is chosen now. */
    synchronized boolean observe(Routes.Route route, ClusterId seen, long nowNanos) {
        if (!chosen.conflictsWith(seen)) {
            if (chosen.incarnation().isEmpty() && (!seen.incarnation().isEmpty() || seen.epoch() >= chosen.epoch())) {
                chosen = seen;
            }
        } else if (seen.epoch() > chosen.epoch() || hasBeenReplaced(route, seen, nowNanos)) {
            Engine.LOG.log(
                    Level.WARNING,
                    "the client switches from cluster " + chosen.header() + " to " + seen.header() + " at "
                            + route.endpoint());

            if (left.size() == MAX_LEFT) {
                left.remove();
            }
            left.add(chosen);
            chosen = seen;
            withChosen.clear();
            mustNotify.set(true);
        } else {
            if (conflict == null) {
                conflict = describe(route, seen);
                Engine.LOG.log(Level.WARNING, conflict);
            }
            return false;
        }

        withChosen.add(route.endpoint());
        withOther.clear();
        conflict = null;
        return true;
    }

    private boolean hasBeenReplaced(Routes.Route route, ClusterId other, long nowNanos) {
        if (withOther.isEmpty()) {
            missingSinceNanos = nowNanos;
        }
        withChosen.remove(route.endpoint());
        long firstRoute = withOther.computeIfAbsent(route.endpoint(), endpoint -> route.generation());
        // Routes go through the endpoints in turn.
        boolean hasTriedAll = endpoints == 1 || Math.abs(route.generation() - firstRoute) >= endpoints;
        boolean isOlder = other.epoch() < chosen.epoch();
        boolean wasLeft = left.stream().anyMatch(earlier -> !earlier.conflictsWith(other));
        Duration delay = isOlder && wasLeft ? UNDONE_RESTORE_DELAY : isOlder || wasLeft ? SWITCH_DELAY : Duration.ZERO;
        return hasTriedAll && withChosen.isEmpty() && nowNanos - missingSinceNanos >= delay.toNanos();
    }
}
