package coracle.client.internal.transport;

import static java.util.concurrent.CompletableFuture.completedFuture;

import coracle.client.errors.Effect;
import coracle.client.errors.ProtocolException;
import coracle.client.internal.concurrent.Backoff;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.concurrent.Moment;
import coracle.client.internal.concurrent.Recurring;
import coracle.client.internal.concurrent.Scheduler;
import coracle.client.internal.json.Fields;
import java.time.Duration;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/** Renews a client's sessions and registrations every third of their TTL, with one request in flight for all that are due. */
public final class Renewer {
    /** The server's limit for one request. */
    private static final int MAX_ITEMS = 500;

    /** The limit for some time after a rejection, which may come from a proxy's limit for bodies. */
    private static final int FEW_ITEMS = 100;

    private static final Duration SMALL_PERIOD = Duration.ofMinutes(10);
    private static final Duration ITEM_RETRY = Duration.ofSeconds(1);

    /**
     * A session or registration.
     *
     * @param list the field of the request and the response that has it: {@code sessions} or {@code instances}
     * @param onSuccess receives the response that its single renewal would have got
     * @param onFailure receives the error of the item, of the whole request, or of {@code onSuccess}
     */
    public record Item(
            String list,
            Duration ttl,
            Supplier<Map<String, Object>> fields,
            Consumer<Response> onSuccess,
            Consumer<RuntimeException> onFailure) {}

    /** An item, with the time of its next renewal. */
    private static final class Entry {
        private final Item item;
        private final AtomicReference<Moment> due;
        /** When its validity ends, as far as the urgency of its renewal is concerned. */
        private volatile long expiresNanos;

        Entry(Item item, Moment due) {
            this.item = item;
            this.due = new AtomicReference<>(due);
            expiresNanos = due.plus(item.ttl().multipliedBy(2).dividedBy(3)).nanos();
        }

        void renewBy(Moment moment) {
            due.accumulateAndGet(moment, Moment::orEarlier);
        }

        /** Items that are renewed a little early stay together, which keeps the requests few. */
        boolean isNearlyDue() {
            return due.get().remaining().compareTo(item.ttl().dividedBy(12)) <= 0;
        }
    }

    private final Scheduler scheduler;
    private final Hedger hedger;
    private final Cancellation background;
    private final Recurring requests;
    private final Backoff backoff = new Backoff();
    private final Set<Entry> entries = ConcurrentHashMap.newKeySet();
    private volatile Moment smallUntil;

    public Renewer(Transport transport, Scheduler scheduler, Cancellation background) {
        this.scheduler = scheduler;
        this.background = background;
        hedger = new Hedger(transport, scheduler);
        smallUntil = scheduler.now();
        requests = new Recurring(scheduler, background, this::renewDue);
    }

    /** Renews an item from {@code due} until {@code stop}. The returned action brings its next renewal forward. */
    public Runnable keepAlive(Item item, Moment due, Cancellation stop) {
        var entry = new Entry(item, due);
        entries.add(entry);
        stop.onCancel(reason -> entries.remove(entry));
        requests.runBy(due);
        return () -> {
            entry.renewBy(scheduler.now());
            requests.runBy(scheduler.now());
        };
    }

    private CompletableFuture<@Nullable Moment> renewDue() {
        List<Entry> all = List.copyOf(entries);
        Moment next = all.stream()
                .map(entry -> entry.due.get())
                .reduce(Moment::orEarlier)
                .orElse(null);
        if (next == null || !next.hasPassed()) {
            return completedFuture(next);
        }

        // The items that are not due yet wait for this request too.
        Duration ttl = all.stream().map(entry -> entry.item.ttl()).reduce(Moment.FOREVER, Durations::min);
        List<Entry> batch = takeMostUrgent(all);
        return Futures.recover(send(batch, ttl), error -> {
                    if (!Failures.isOutage(error)) {
                        smallUntil = scheduler.now().plus(SMALL_PERIOD);
                    }
                    batch.forEach(entry -> fail(entry, error, Duration.ZERO));
                    Duration pause = Durations.min(Failures.pauseAfter(error, backoff.next()), ttl.dividedBy(12));
                    return scheduler.sleep(pause, background);
                })
                .thenApply(_ -> scheduler.now());
    }

    private List<Entry> takeMostUrgent(List<Entry> all) {
        long now = System.nanoTime();
        List<Entry> batch = all.stream()
                .filter(Entry::isNearlyDue)
                .sorted(Comparator.comparingLong(entry -> entry.expiresNanos - now))
                .limit(smallUntil.hasPassed() ? MAX_ITEMS : FEW_ITEMS)
                .toList();

        Moment never = scheduler.now().plus(Moment.FOREVER);
        batch.forEach(entry -> entry.due.set(never));
        return batch;
    }

    /** Gives each item its result, or else fails as a whole. */
    private CompletableFuture<Void> send(List<Entry> batch, Duration ttl) {
        Map<String, List<Entry>> lists = batch.stream().collect(Collectors.groupingBy(entry -> entry.item.list()));
        var body = new HashMap<String, Object>();
        lists.forEach((name, listed) -> body.put(
                name, listed.stream().map(entry -> entry.item.fields().get()).toList()));

        Call call = Call.post("/v1/renewals").json(body);
        return hedger.send(call, ttl, this::leastValidity, background, shared -> split(shared, lists))
                .thenAccept(results -> {
                    backoff.reset();
                    results.forEach(this::apply);
                });
    }

    private Duration leastValidity() {
        long now = System.nanoTime();
        return entries.stream()
                .map(entry -> Duration.ofNanos(entry.expiresNanos - now))
                .filter(Duration::isPositive)
                .reduce(Moment.FOREVER, Durations::min);
    }

    private static Map<Entry, Response> split(Response shared, Map<String, List<Entry>> lists) {
        return shared.decode(json -> {
            var responses = new HashMap<Entry, Response>();
            lists.forEach((name, listed) -> {
                List<Fields> results = new Fields(json).list(name, Fields.struct(Fields::new));
                if (results.size() != listed.size()) {
                    throw new ProtocolException("there is not one result per renewal", Effect.NONE);
                }
                for (int index = 0; index < listed.size(); index++) {
                    responses.put(listed.get(index), shared.part(shared.call(), results.get(index)));
                }
            });
            return responses;
        });
    }

    private void apply(Entry entry, Response response) {
        Duration ttl = entry.item.ttl();
        try {
            if (response.status() != 200) {
                throw AttemptFailure.of(response, false);
            }
            entry.expiresNanos = response.sent().plus(ttl).nanos();
            entry.renewBy(response.sent().plus(ttl.dividedBy(3)));
            if (entries.contains(entry)) {
                entry.item.onSuccess().accept(response);
            }
        } catch (RuntimeException error) {
            fail(entry, error, Durations.min(ITEM_RETRY, ttl.dividedBy(12)));
        }
    }

    private void fail(Entry entry, RuntimeException error, Duration pause) {
        entry.renewBy(scheduler.now().plus(pause));
        if (entries.contains(entry)) {
            entry.item.onFailure().accept(error);
        }
    }
}
