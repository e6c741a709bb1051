package coracle.client;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;

import coracle.client.generated.ErrorCode;
import coracle.client.generated.Model;
import coracle.client.internal.Context;
import coracle.client.internal.Engine;
import coracle.client.internal.concurrent.Backoff;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.concurrent.Moment;
import coracle.client.internal.concurrent.Recurring;
import coracle.client.internal.transport.Call;
import coracle.client.internal.transport.Failures;
import coracle.client.internal.transport.Hedger;
import coracle.client.internal.transport.Response;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import org.jspecify.annotations.Nullable;

/**
 * Renews open deliveries together, every third of their visibility timeout, and ends each one whose validity has passed.
 * All share two timers, which stop while there are no deliveries.
 */
final class DeliveryRenewer {
    /** A queue accepts no more receipts in one request than a receive returns. */
    private static final int MAX_RECEIPTS = Receiver.MAX_MESSAGES;

    private static final CancellationException IDLE = new CancellationException("no delivery is open");

    /** The timers of a period with open deliveries. Cancelling {@code period} stops them. */
    private record Timers(Cancellation period, Recurring renewal, Recurring expiry) {}

    private final Source<?> source;
    private final Context context;
    private final Hedger hedger;
    private final Set<Delivery> open = ConcurrentHashMap.newKeySet();
    private final Backoff backoff = new Backoff();
    private volatile Duration visibility = Duration.ZERO;
    private volatile boolean isFailing;
    private @Nullable Timers timers;

    DeliveryRenewer(Source<?> source) {
        this.source = source;
        context = source.context();
        hedger = new Hedger(context.transport(), context.scheduler());
    }

    /** Renews the deliveries of one receive until they end, first when two thirds of {@code timeout} are left. */
    void add(List<Delivery> deliveries, Duration timeout) {
        if (deliveries.isEmpty()) {
            return;
        }

        Moment firstEnd = deliveries.stream()
                .map(Delivery::validUntil)
                .reduce(Moment::orEarlier)
                .orElseThrow();
        Duration due = firstEnd.remaining().minus(timeout.multipliedBy(2).dividedBy(3));
        synchronized (this) {
            visibility = timeout;
            open.addAll(deliveries);
            if (timers == null) {
                timers = startTimers();
            }
            timers.renewal().runBy(context.scheduler().now().plus(Durations.max(due, Duration.ZERO)));
            timers.expiry().runBy(firstEnd);
        }

        for (Delivery delivery : deliveries) {
            delivery.ended().onCancel(reason -> remove(delivery));
        }
    }

    private Timers startTimers() {
        var period = new Cancellation();
        var renewal = new Recurring(context.scheduler(), period, () -> renewAll(period));
        var expiry = new Recurring(context.scheduler(), period, () -> completedFuture(expireOverdue()));

        // Another cluster does not know the receipts, so a renewal there ends the deliveries.
        Runnable detach = context.transport()
                .onSwitch(() -> renewal.runBy(context.scheduler().now()));
        period.onCancel(reason -> detach.run());
        return new Timers(period, renewal, expiry);
    }

    /** Ends the deliveries whose validity has passed, and returns when the next one will. */
    private Moment expireOverdue() {
        Moment next = context.scheduler().now().plus(Moment.FOREVER);
        for (Delivery delivery : open) {
            Moment end = delivery.validUntil();
            if (!end.hasPassed()) {
                next = next.orEarlier(end);
            } else {
                // This ends it, unless a renewal has just extended it and sets the timer again.
                delivery.isOpen();
            }
        }
        return next;
    }

    /** A renewal can also shorten a validity. */
    private synchronized void expireBy(Moment end) {
        if (timers != null) {
            timers.expiry().runBy(end);
        }
    }

    private void remove(Delivery delivery) {
        Cancellation period;
        synchronized (this) {
            open.remove(delivery);
            if (!open.isEmpty() || timers == null) {
                return;
            }
            period = timers.period();
            timers = null;
        }
        period.cancel(IDLE);
    }

    private CompletableFuture<Moment> renewAll(Cancellation period) {
        Duration timeout = visibility;
        Moment started = context.scheduler().now();
        List<Delivery> all = open.stream().filter(Delivery::needsRenewal).toList();

        var requests = new ArrayList<CompletableFuture<Void>>();
        for (int start = 0; start < all.size(); start += MAX_RECEIPTS) {
            List<Delivery> part = all.subList(start, Math.min(all.size(), start + MAX_RECEIPTS));
            requests.add(period.orElse(context.engine().background(), stop -> renew(part, timeout, stop)));
        }

        return Futures.all(requests).handle((value, failure) -> {
            if (failure == null) {
                backoff.reset();
                isFailing = false;
                return started.plus(timeout.dividedBy(3));
            }

            RuntimeException error = Futures.cause(failure);
            if (!isFailing && !period.isCancelled()) {
                isFailing = true;
                Engine.LOG.log(
                        Level.WARNING,
                        "jobs from " + source.path() + " cannot be renewed, and are retried: "
                                + Failures.visible(error).getMessage());
            }

            Duration pause = Durations.min(Failures.pauseAfter(error, backoff.next()), timeout.dividedBy(12));
            return context.scheduler().now().plus(pause);
        });
    }

    private CompletableFuture<Void> renew(List<Delivery> deliveries, Duration timeout, Cancellation stop) {
        Call call = source.settle(
                        "renew", deliveries.stream().map(Delivery::receipt).toList())
                .query("visibility", timeout);

        Moment expiry = context.scheduler().now().plus(timeout.multipliedBy(2).dividedBy(3));
        return Futures.then(
                hedger.send(call, timeout, expiry::remaining, stop, response -> validity(response, timeout)),
                valid -> {
                    for (Delivery delivery : deliveries) {
                        Moment until = valid.get(delivery.receipt());
                        if (until == null) {
                            delivery.lose("its receipt is stale");
                        } else {
                            delivery.extend(until);
                        }
                    }
                    valid.values().stream().reduce(Moment::orEarlier).ifPresent(this::expireBy);
                    return completedFuture(null);
                },
                error -> {
                    if (!isStale(error)) {
                        return failedFuture(error);
                    }
                    deliveries.forEach(
                            delivery -> delivery.lose(Failures.visible(error).getMessage()));
                    return completedFuture(null);
                });
    }

    /** Reads a renewal's response: until when each receipt that is not stale remains valid. */
    static Map<String, Moment> validity(Response response, Duration timeout) {
        var valid = new HashMap<String, Moment>();
        for (Model.Settled item : response.decode(Model.SettledMany::fromJson).items()) {
            if (item.ok()) {
                valid.put(item.receipt(), response.sent().plus(Objects.requireNonNullElse(item.validFor(), timeout)));
            }
        }
        return valid;
    }

    /** Whether the error means that all receipts of the request have ended. */
    static boolean isStale(RuntimeException error) {
        return Failures.hasCode(
                error,
                ErrorCode.RECEIPT_STALE,
                ErrorCode.QUEUE_NOT_FOUND,
                ErrorCode.SUBSCRIPTION_NOT_FOUND,
                ErrorCode.EPOCH_CHANGED);
    }
}
