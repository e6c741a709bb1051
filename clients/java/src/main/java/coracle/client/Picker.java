package coracle.client;

import coracle.client.generated.Model;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.TreeSet;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.ToLongFunction;
import org.jspecify.annotations.Nullable;

/**
 * Chooses among instances without scanning them. An instance with the share w has a turn every 1/w of a virtual time,
 * and the earliest turn is next. A change affects only the turns of its own instance. It is not thread-safe.
 */
final class Picker {
    /** An instance with a weight above 0. */
    private static final class Candidate {
        private final long share;
        private final double start;
        private Model.Instance instance;
        private long turns;
        /** Where in its interval the next turn is, from 0 to 1. */
        private double phase;

        private int index;
        /** Its standing in {@link #pickAmong}. */
        private long credit;

        Candidate(Model.Instance instance, long share, double start) {
            this.instance = instance;
            this.share = share;
            this.start = start;
        }

        /** Adding up intervals instead would accumulate rounding errors. */
        double due() {
            return start + (turns + phase) / share;
        }
    }

    private final @Nullable String strategy;
    private final boolean isShuffling;
    private final Map<String, Candidate> byId = new HashMap<>();
    private final List<Candidate> byIndex = new ArrayList<>();
    private final TreeSet<Candidate> byTurn = new TreeSet<>(
            Comparator.comparingDouble(Candidate::due).thenComparing(candidate -> candidate.instance.id()));
    private double now;
    private boolean hasStarted;

    /** {@code strategy} is the service's setting, which may be unknown to this client. */
    Picker(@Nullable String strategy) {
        this(strategy, false);
    }

    private Picker(@Nullable String strategy, boolean isShuffling) {
        this.strategy = strategy;
        this.isShuffling = isShuffling;
    }

    /**
     * Returns a picker with a new random order in each round, for callers that discard some picks. In a fixed order,
     * two filters that alternate could always discard the same instances.
     */
    static Picker shuffling(@Nullable String strategy) {
        return new Picker(strategy, true);
    }

    boolean follows(@Nullable String other) {
        return Objects.equals(strategy, other);
    }

    void put(Model.Instance instance) {
        long share = follows("round_robin") ? Math.min(instance.weight(), 1) : instance.weight();
        Candidate known = byId.get(instance.id());
        if (known != null && known.share == share) {
            known.instance = instance;
            return;
        }
        remove(instance.id());
        if (share > 0) {
            var added = new Candidate(instance, share, now);
            added.phase = ThreadLocalRandom.current().nextDouble();
            added.index = byIndex.size();
            byIndex.add(added);
            byId.put(instance.id(), added);
            byTurn.add(added);
        }
    }

    void remove(String id) {
        Candidate removed = byId.remove(id);
        if (removed != null) {
            byTurn.remove(removed);
            Candidate last = byIndex.removeLast();
            if (last != removed) {
                last.index = removed.index;
                byIndex.set(last.index, last);
            }
        }
    }

    Optional<Model.Instance> pick() {
        if (byIndex.isEmpty() || follows("random")) {
            return anyOf(byIndex);
        }
        // The earliest of the random first turns would favor the heavy instances too much.
        Candidate next = hasStarted ? byTurn.first() : draw(byIndex, candidate -> candidate.share);
        byTurn.remove(next);
        if (!hasStarted) {
            next.phase = 0;
            hasStarted = true;
        }

        now = next.due();
        next.turns++;
        if (isShuffling) {
            next.phase = ThreadLocalRandom.current().nextDouble();
        }
        byTurn.add(next);
        return Optional.of(next.instance);
    }

    /** Picks from a subset. One virtual time could not keep several subsets in proportion, so this uses credits. */
    Optional<Model.Instance> pickAmong(List<Model.Instance> subset) {
        List<Candidate> candidates = subset.stream()
                .map(instance -> byId.get(instance.id()))
                .filter(Objects::nonNull)
                .toList();
        if (candidates.isEmpty() || follows("random")) {
            return anyOf(candidates);
        }
        // Each candidate earns its share, and the picked one pays the total. That keeps the proportions exact, while
        // the
        // draw keeps programs and filters from choosing in lockstep.
        long total = 0;
        for (Candidate candidate : candidates) {
            candidate.credit += candidate.share;
            total += candidate.share;
        }

        Candidate picked = draw(candidates, candidate -> candidate.credit);
        picked.credit -= total;
        return Optional.of(picked.instance);
    }

    /** Chooses at random in proportion to the positive weights, or else the candidate with the greatest one. */
    private static Candidate draw(List<Candidate> candidates, ToLongFunction<Candidate> weights) {
        Candidate drawn = candidates.get(0);
        long total = 0;
        for (Candidate candidate : candidates) {
            long weight = weights.applyAsLong(candidate);
            total += Math.max(weight, 0);

            boolean wins = total > 0
                    ? ThreadLocalRandom.current().nextLong(total) < weight
                    : weight > weights.applyAsLong(drawn);
            drawn = wins ? candidate : drawn;
        }
        return drawn;
    }

    private static Optional<Model.Instance> anyOf(List<Candidate> candidates) {
        return candidates.isEmpty()
                ? Optional.empty()
                : Optional.of(candidates.get(ThreadLocalRandom.current().nextInt(candidates.size())).instance);
    }
}
