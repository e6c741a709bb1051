package coracle.client;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;

import coracle.client.generated.Model;
import coracle.client.internal.Context;
import coracle.client.internal.Engine;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.concurrent.Moment;
import coracle.client.internal.json.Fields;
import coracle.client.internal.transport.Call;
import coracle.client.internal.transport.Response;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;

/** Turns receive requests into jobs that are being renewed. What it cannot hand out, it requeues. */
final class Receiver<M> {
    static final Duration WAIT_STEP = Duration.ofSeconds(20);
    static final int MAX_MESSAGES = 100;

    private record Body(
            List<Map<?, ?>> items,
            boolean isAttached,
            List<Model.Settled> acks,
            @Nullable Map<?, ?> gap) {}

    /**
     * The result of one receive.
     *
     * @param isAttached whether the deliveries end with the session of the request
     * @param acks the results for the receipts that the request acknowledged
     */
    record Received<M>(List<Job<M>> jobs, boolean isAttached, List<Model.Settled> acks) {}

    private final Source<M> source;
    private final Context context;
    private final DeliveryRenewer renewer;
    private volatile CompletableFuture<Void> unseenRequeued = completedFuture(null);

    Receiver(Source<M> source) {
        this.source = source;
        context = source.context();
        renewer = new DeliveryRenewer(source);
    }

    /** Builds one receive request. */
    Call call(int max, Duration wait, Duration visibility) {
        Session session = source.session();
        return Call.post(source.path() + "/receive")
                .query("max", max)
                .query("visibility", visibility)
                .query("session", session == null ? null : session.passOn())
                .query("owner", source.owner())
                .waiting(wait);
    }

    /** Sends a request. If it is cancelled, its deliveries are requeued. */
    CompletableFuture<Received<M>> receive(Call call, Duration visibility, Cancellation cancellation) {
        cancellation.check();
        // Closing the client waits for this, so that the deliveries are either jobs or on their way back.
        return context.engine()
                .track(Futures.then(
                        context.send(call, cancellation),
                        response -> accept(response, visibility, cancellation),
                        error -> {
                            if (cancellation.isCancelled()) {
                                requeueUnseen(call);
                            }
                            return failedFuture(error);
                        }));
    }

    /**
     * A response may have been in transit when the receive was cancelled. Repeating the request with its idempotency key
     * and without the wait returns those deliveries.
     */
    private void requeueUnseen(Call cancelled) {
        unseenRequeued = context.engine()
                .track(context.cleanUp(cancelled.waiting(Duration.ZERO))
                        .thenCompose(response -> requeue(receipts(body(response).items()))));
    }

    /** Returns a future that ends when the deliveries of a cancelled receive are back. */
    CompletableFuture<Void> unseenRequeued() {
        return unseenRequeued;
    }

    private CompletableFuture<Void> requeue(List<String> receipts) {
        if (receipts.isEmpty()) {
            return completedFuture(null);
        }

        return Futures.recover(context.cleanUp(source.requeue(receipts)).thenAccept(_ -> {}), error -> {
            if (!DeliveryRenewer.isStale(error)) {
                Engine.LOG.log(
                        Level.WARNING,
                        receipts.size() + " messages of " + source.path() + " were not requeued: "
                                + error.getMessage());
            }
            return completedFuture(null);
        });
    }

    private CompletableFuture<Received<M>> accept(Response response, Duration visibility, Cancellation cancellation) {
        Body body = body(response);
        List<Map<?, ?>> items = body.items();
        List<String> receipts = receipts(items);
        if (receipts.size() < items.size()) {
            throw source.broadcastError();
        }
        var jobs = Futures.attempt(() -> {
            reportGap(body.gap());
            return validity(response, items, visibility, cancellation)
                    .thenCompose(valid -> toJobs(items, valid, visibility));
        });
        return jobs.whenComplete((value, error) -> {
                    if (error != null) {
                        requeue(receipts);
                    }
                })
                .thenApply(accepted -> new Received<>(accepted, body.isAttached(), body.acks()));
    }

    private void reportGap(@Nullable Map<?, ?> json) {
        if (json != null && !source.isQueue()) {
            Model.Gap gap = Model.Gap.fromJson(json);
            context.scheduler().execute(() -> source.onGap().accept(gap));
        }
    }

    /** Returns until when each receipt is valid. Deliveries that are nearly over are renewed first. */
    private CompletableFuture<Map<String, Moment>> validity(
            Response response, List<Map<?, ?>> items, Duration visibility, Cancellation cancellation) {
        Moment built = response.built();
        Duration enough = visibility.dividedBy(3);
        var valid = new HashMap<String, Moment>();

        for (Map<?, ?> item : items) {
            Duration validFor = new Fields(item).optional("valid_for", Fields.DURATION);
            Moment until = built.plus(Objects.requireNonNullElse(validFor, Duration.ZERO));
            if (until.remaining().compareTo(enough) < 0) {
                Call renew = source.settle("renew", receipts(items))
                        .query("visibility", visibility)
                        .unkeyed();
                return Futures.recover(
                        context.send(renew, cancellation)
                                .thenApply(renewed -> DeliveryRenewer.validity(renewed, visibility)),
                        error -> DeliveryRenewer.isStale(error) ? completedFuture(Map.of()) : failedFuture(error));
            }
            valid.put((String) item.get("receipt"), until);
        }
        return completedFuture(valid);
    }

    private CompletableFuture<List<Job<M>>> toJobs(
            List<Map<?, ?>> items, Map<String, Moment> valid, Duration visibility) {
        // Decode everything first, so that a malformed message leaves no delivery in renewal.
        var contents = items.stream()
                .map(item -> Job.Content.of(item, source.decoder()))
                .toList();
        var deliveries = new LinkedHashMap<Integer, Delivery>();
        for (int index = 0; index < contents.size(); index++) {
            String receipt = contents.get(index).receipt();
            Moment until = valid.get(receipt);
            if (until != null) {
                deliveries.put(index, new Delivery(receipt, until));
            }
        }
        renewer.add(List.copyOf(deliveries.values()), visibility);

        var jobs = new ArrayList<CompletableFuture<Optional<Job<M>>>>();
        deliveries.forEach((index, delivery) -> {
            var job = new Job<>(source, delivery, contents.get(index));
            jobs.add(Generations.ifWhole(source, job, items.get(index)));
        });

        if (jobs.size() < items.size()) {
            Engine.LOG.log(
                    Level.WARNING,
                    (items.size() - jobs.size()) + " messages of " + source.path()
                            + " arrived after their delivery had ended, and are skipped; raise the visibility timeout"
                            + " above the time that a response takes, or they become dead letters");
        }
        return Futures.all(jobs)
                .thenApply(
                        _ -> jobs.stream().flatMap(job -> job.join().stream()).toList());
    }

    private static Body body(Response response) {
        return response.decodeIfPresent(json -> {
                    var fields = new Fields(json);
                    List<Map<?, ?>> items = fields.list("items", Fields.struct(item -> item));
                    return new Body(
                            items,
                            fields.optional("session", Fields.STRING) != null,
                            fields.list("acks", Fields.struct(Model.Settled::fromJson)),
                            fields.optional("gap", Fields.struct(gap -> gap)));
                })
                .orElse(new Body(List.of(), false, List.of(), null));
    }

    private static List<String> receipts(List<Map<?, ?>> items) {
        return items.stream()
                .map(item -> new Fields(item).optional("receipt", Fields.STRING))
                .filter(Objects::nonNull)
                .toList();
    }
}
