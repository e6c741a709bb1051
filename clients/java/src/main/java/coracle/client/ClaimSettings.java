package coracle.client;

import static java.util.concurrent.CompletableFuture.completedFuture;

import coracle.client.errors.Effect;
import coracle.client.errors.InvalidException;
import coracle.client.errors.UnreachableException;
import coracle.client.generated.Requests;
import coracle.client.internal.Arguments;
import coracle.client.internal.Context;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.json.Text;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;

/** The options that all claims have, and the steps that start each of them. */
record ClaimSettings(
        @Nullable Session session, Duration ttl, @Nullable String owner, Nesting nesting) {
    static final ClaimSettings DEFAULT = new ClaimSettings(null, Session.DEFAULT_TTL, null, Nesting.NONE);

    ClaimSettings withSession(Session shared) {
        return new ClaimSettings(Arguments.required("the session", shared), ttl, owner, nesting);
    }

    ClaimSettings withTtl(Duration duration) {
        return new ClaimSettings(session, Durations.positive("the TTL", duration), owner, nesting);
    }

    ClaimSettings withOwner(String name) {
        return new ClaimSettings(session, ttl, Text.checked("the owner", name), nesting);
    }

    ClaimSettings within(Claim enclosing) {
        if (!Arguments.required("the enclosing lock", enclosing).isLock()) {
            throw new InvalidException("only a lock can enclose another, but this is " + enclosing);
        }
        return new ClaimSettings(session, ttl, owner, nesting.within(enclosing));
    }

    /** Returns the name of the claim's own session, or else of its holder. */
    String name() {
        return owner != null ? owner : SessionNames.DEFAULT;
    }

    /** Waits for earlier releases of the objects, and opens a session unless one was given. */
    CompletableFuture<Release> prepare(Context context, List<String> objects, Cancellation cancellation) {
        return awaitReleases(context, objects, cancellation).thenCompose(_ -> {
            if (session != null) {
                session.check();
                session.markShared();
                return completedFuture(new Release(context, session, false, objects));
            }

            return Session.open(context, new Requests.SessionCreate().ttl(ttl).name(name()), cancellation)
                    .thenApply(own -> new Release(context, own, true, objects));
        });
    }

    static CompletableFuture<Void> awaitReleases(Context context, List<String> objects, Cancellation cancellation) {
        var released = context.engine().cleanupsOf(objects);
        var ready = released.isDone()
                ? released
                : cancellation.waitFor(context.scheduler().endedWithin(context.timeout(), released));

        return ready.thenRun(() -> {
            if (!released.isDone()) {
                throw new UnreachableException(
                        "an earlier release of " + objects + " has not reached the cluster yet", Effect.NONE, null);
            }
        });
    }
}
