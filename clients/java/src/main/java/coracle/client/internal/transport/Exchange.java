package coracle.client.internal.transport;

import coracle.client.errors.Effect;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.concurrent.Moment;
import coracle.client.internal.concurrent.Scheduler;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Flow;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import org.jspecify.annotations.Nullable;

/** One HTTP request and its response. Its timeout covers the body too, which the JDK's own timeout does not. */
final class Exchange implements HttpResponse.BodySubscriber<Void> {
    /** A response keeps arriving if it has grown by this many bytes since its timer started. */
    private static final int PROGRESS_BYTES = 1 << 20;

    private static final CancellationException ENDED = new CancellationException("the exchange has ended");

    private final Call call;
    private final Routes.Lease lease;
    private final Moment sent;
    private final boolean wantsStream;
    private final CompletableFuture<Response> response = new CompletableFuture<>();
    private final CompletableFuture<Void> bodyEnd = new CompletableFuture<>();
    private final List<ByteBuffer> body = new ArrayList<>();
    private final AtomicLong received = new AtomicLong();
    private final SendGate gate = new SendGate();
    private final AtomicBoolean hasEnded = new AtomicBoolean();
    private final Cancellation ended = new Cancellation();
    private volatile HttpResponse.@Nullable ResponseInfo head;
    private volatile @Nullable CompletableFuture<HttpResponse<Void>> sending;
    private volatile Flow.@Nullable Subscription subscription;
    private volatile @Nullable LineStream lines;
    private volatile Runnable cancelTimer = () -> {};

    Exchange(Call call, Routes.Lease lease, Moment sent, boolean wantsStream) {
        this.call = call;
        this.lease = lease;
        this.sent = sent;
        this.wantsStream = wantsStream;
    }

    /** Sends the request. The result is a response of any status, or an {@link AttemptFailure}. */
    CompletableFuture<Response> start(
            CompletableFuture<Dispatcher.Target> target,
            @Nullable String token,
            ClusterId cluster,
            Scheduler scheduler,
            AttemptLimit limit,
            Cancellation cancellation) {
        String endpoint = lease.route().endpoint();
        if (wantsStream && call.headDelay().isZero()) {
            lease.liveness().detectBuffering(response);
        }
        startTimer(scheduler, limit, limit.timeout());
        Runnable detach = limit.stopping()
                .onCancel(
                        _ -> scheduler.sleep(AttemptLimit.HURRIED, ended).thenRun(() -> timeOut(AttemptLimit.HURRIED)));

        var started = target.thenCompose(chosen -> {
            ended.check();
            return send(chosen.pool(), call.toRequest(endpoint, chosen.url(), token, cluster, gate));
        });
        started.whenComplete((_, error) -> {
            if (error != null) {
                onError(error instanceof CompletionException && error.getCause() != null ? error.getCause() : error);
            }
        });

        return cancellation.bind(response).whenComplete((_, error) -> {
            cancelTimer.run();
            detach.run();
            if (error != null) {
                abort();
            }
        });
    }

    private CompletableFuture<HttpResponse<Void>> send(ConnectionPool pool, HttpRequest request) {
        var started = pool.send(request, info -> {
            head = info;
            lease.liveness().noteHeard();
            return this;
        });
        sending = started;
        if (response.isCompletedExceptionally()) {
            started.cancel(true);
        }
        return started;
    }

    /** Returns a signal that is cancelled when the exchange has ended, including its stream. */
    Cancellation ended() {
        return ended;
    }

    private void startTimer(Scheduler scheduler, AttemptLimit limit, Duration delay) {
        long before = received.get();
        cancelTimer = scheduler.after(delay, () -> {
            Duration extension = limit.extension().get();
            if (received.get() - before >= PROGRESS_BYTES && extension.toMillis() > 0 && !response.isDone()) {
                startTimer(scheduler, limit, extension);
                return;
            }
            timeOut(limit.timeout());
        });
    }

    private void timeOut(Duration limit) {
        String why = "no response from " + lease.route().endpoint() + " within " + Durations.format(limit);
        response.completeExceptionally(AttemptFailure.unreachable(call + ": " + why, stopSending(), null));
    }

    /** Stops waiting for a cluster that the client has left. The endpoint may be the one that leads to the new one. */
    void dropAfterSwitch() {
        response.completeExceptionally(
                AttemptFailure.unreachable(call + ": the client has switched to another cluster", stopSending(), null)
                        .toRepeat());
    }

    Routes.Lease lease() {
        return lease;
    }

    /** Ends the exchange as a timeout, because its node is silent. */
    void abandon() {
        String why = lease.route().endpoint() + " is silent, while another node responds";
        response.completeExceptionally(AttemptFailure.unreachable(call + ": " + why, stopSending(), null));
        var stream = lines;
        if (stream != null) {
            stream.close();
            stream.end(why);
        }
    }

    /** Returns the effect of an attempt that ends now. */
    private Effect stopSending() {
        return gate.close() ? Effect.NONE : call.effectIfSent();
    }

    private void release() {
        ended.cancel(ENDED);
        lease.liveness().remove(this);
        lease.pool().release();
    }

    /** Closes the connection, unless the response is already complete. */
    private void abort() {
        if (hasEnded.compareAndSet(false, true)) {
            var started = sending;
            if (started != null) {
                started.cancel(true);
            }
            var reading = subscription;
            if (reading != null) {
                reading.cancel();
            }
            release();
        }
    }

    @Override
    public void onSubscribe(Flow.Subscription given) {
        subscription = given;
        if (hasEnded.get()) {
            given.cancel();
        } else if (wantsStream && Objects.requireNonNull(head).statusCode() == 200) {
            lines = new LineStream(given, lease.liveness(), this::abort);
            finish();
        } else {
            given.request(Long.MAX_VALUE);
        }
    }

    @Override
    public void onNext(List<ByteBuffer> buffers) {
        lease.liveness().noteData();
        var stream = lines;
        if (stream == null) {
            body.addAll(buffers);
            buffers.forEach(buffer -> received.addAndGet(buffer.remaining()));
        } else {
            stream.accept(joined(buffers));
        }
    }

    private static byte[] joined(List<ByteBuffer> buffers) {
        var whole = ByteBuffer.allocate(
                buffers.stream().mapToInt(ByteBuffer::remaining).sum());
        buffers.forEach(whole::put);
        return whole.array();
    }

    @Override
    public void onComplete() {
        // The JDK would complete its future on the common pool, which the application can occupy. It skips that step
        // for a future that is already complete.
        var started = sending;
        if (started != null) {
            started.complete(null);
        }
        bodyEnd.complete(null);
        end("the node closed the stream");
        finish();
    }

    @Override
    public void onError(Throwable error) {
        if (!hasEnded.get()) {
            lease.liveness().noteBroken();
        }
        bodyEnd.completeExceptionally(error);
        end("the stream's connection failed: " + error);
        if (!response.isDone()) {
            response.completeExceptionally(
                    AttemptFailure.ofNetwork(call, lease.route().endpoint(), error, gate));
        }
    }

    private void end(String why) {
        if (hasEnded.compareAndSet(false, true)) {
            release();
        }
        var stream = lines;
        if (stream != null) {
            stream.end(why);
        }
    }

    private void finish() {
        var info = Objects.requireNonNull(head);
        response.complete(
                new Response(call, lease.route(), sent, info.statusCode(), info.headers(), joined(body), lines));
    }

    @Override
    public CompletionStage<Void> getBody() {
        return bodyEnd;
    }
}
