package coracle.client.internal.transport;

import coracle.client.errors.CoracleException;
import coracle.client.errors.Effect;
import coracle.client.errors.ProtocolException;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.json.Fields;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import org.jspecify.annotations.Nullable;

/** Makes the attempts of several sends in one request, and gives each the outcome that it would have had alone. */
public final class SharedRequests {
    /** How long sends travel alone after a server or proxy has rejected a shared request. */
    private static final Duration PAUSE = Duration.ofMinutes(10);

    /**
     * An attempt of one call.
     *
     * @param outcome is empty if the call has to make its attempt alone
     * @param attempt ends with the outcome, or with that attempt alone
     */
    record Send(Call call, CompletableFuture<Optional<Response>> outcome, CompletableFuture<Response> attempt) {}

    private final Transport transport;
    private final AttemptLimit limit;
    private final Cancellation background;
    private volatile long pausedUntilNanos = System.nanoTime();

    /** Only {@code timeout} and {@code background} end a request, because it belongs to no caller. */
    public SharedRequests(Transport transport, Duration timeout, Cancellation background) {
        this.transport = transport;
        this.background = background;
        limit = AttemptLimit.fixed(Durations.min(Transport.ATTEMPT_TIMEOUT, timeout));
    }

    boolean isPaused() {
        return System.nanoTime() - pausedUntilNanos < 0;
    }

    /** Returns a future that succeeds when each send has its outcome. */
    CompletableFuture<Void> send(String path, List<Send> sends) {
        var request = Futures.attempt(() -> {
            var parts = sends.stream().map(send -> send.call().toCombinedSend()).toList();
            Call call = Call.post(path + "/combined").json(Map.of("sends", parts));
            return transport.attempt(call, Transport.Kind.CALL, limit, background, new AtomicBoolean(true));
        });

        return request.thenAccept(response -> distribute(response, sends)).exceptionally(error -> {
            AttemptFailure failure = failureOfEach(Futures.cause(error), sends);
            sends.forEach(send -> fail(send, failure));
            return null;
        });
    }

    private void distribute(Response shared, List<Send> sends) {
        try {
            splitResults(shared, sends);
        } catch (CoracleException malformed) {
            sends.forEach(send -> send.call().requireOwnRequest());
            throw AttemptFailure.unreachable(shared.describeUnexpected(), Effect.UNKNOWN, malformed);
        }
    }

    private void splitResults(Response shared, List<Send> sends) {
        List<Fields> results = shared.decode(json -> new Fields(json).list("results", Fields.struct(Fields::new)));
        if (results.size() != sends.size()) {
            throw new ProtocolException("there is not one result per message", Effect.UNKNOWN);
        }

        for (int index = 0; index < sends.size(); index++) {
            Send send = sends.get(index);
            Response own = shared.part(send.call(), results.get(index));
            if (own.status() / 100 == 2) {
                send.outcome().complete(Optional.of(own));
                continue;
            }

            var failure = AttemptFailure.of(own, transport.routes().size() > 1);
            if (failure.leavesEndpoint()) {
                transport.routes().failOver(shared.route());
            }
            // After a 401, the attempt alone refreshes the credentials.
            fail(send, own.status() == 401 ? null : failure);
        }
    }

    /** Returns null if each call starts over alone. No failure of a shared request is final for a message. */
    private @Nullable AttemptFailure failureOfEach(RuntimeException error, List<Send> sends) {
        if (!(error instanceof AttemptFailure failure)) {
            // The request was not sent, for example because a login has failed.
            return null;
        }
        if (failure.next() != AttemptFailure.Next.GIVE_UP) {
            return failure;
        }
        if (failure.effect() == Effect.UNKNOWN) {
            sends.forEach(send -> send.call().requireOwnRequest());
            return failure.toRepeat();
        }

        if (failure.error() instanceof ProtocolException) {
            pausedUntilNanos = System.nanoTime() + PAUSE.toNanos();
        }
        return null;
    }

    private static void fail(Send send, @Nullable AttemptFailure failure) {
        if (failure == null) {
            send.outcome().complete(Optional.empty());
        } else {
            send.outcome().completeExceptionally(failure);
        }
    }
}
