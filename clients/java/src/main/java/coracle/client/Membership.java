package coracle.client;

import static coracle.client.internal.concurrent.Blocking.await;
import static java.util.concurrent.CompletableFuture.completedFuture;

import coracle.client.errors.ClaimLostException;
import coracle.client.errors.ClosedException;
import coracle.client.errors.Effect;
import coracle.client.errors.SessionLostException;
import coracle.client.generated.ErrorCode;
import coracle.client.generated.Model;
import coracle.client.internal.Arguments;
import coracle.client.internal.Context;
import coracle.client.internal.Engine;
import coracle.client.internal.concurrent.Backoff;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.json.Text;
import coracle.client.internal.transport.Call;
import coracle.client.internal.transport.Failures;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;

/**
 * A member of a group. If its session is lost, other members take its slots, and it rejoins with a new session. It does
 * not rejoin after another client has removed or replaced it.
 */
public final class Membership implements AutoCloseable {
    private final Context context;
    private final String group;
    private final String id;
    private final String path;
    private final Duration ttl;
    private final Cancellation stop = new Cancellation();
    private final CompletableFuture<Void> ended = new CompletableFuture<>();
    /** The value to rejoin with. */
    private final AtomicReference<Value> value;
    /** The last value that the cluster accepted. */
    private volatile Value accepted;
    /** The claim of the current period of membership. Its name keeps an update from re-adding a removed member. */
    private volatile @Nullable Release current;

    Membership(Context context, String group, String id, Duration ttl, Value value) {
        this.context = context;
        this.group = group;
        this.id = id;
        this.ttl = ttl;
        this.value = new AtomicReference<>(value);
        accepted = value;
        path = "/v1/groups/" + Text.segment(group) + "/members/" + Text.segment(id);
    }

    CompletableFuture<Membership> start(Cancellation cancellation) {
        return join(cancellation).thenApply(joined -> {
            Runnable detach = context.engine().calls().onCancel(reason -> leave());
            stop.onCancel(reason -> detach.run());
            return this;
        });
    }

    /** Returns false while the member is rejoining, and after it has ended. Do no work on slots then. */
    public boolean isMember() {
        Release claim = current;
        return !stop.isCancelled()
                && claim != null
                && !claim.session().keepAlive().hasEnded();
    }

    /** Reads this member's share of {@code total} slots. It is empty while this is not a member. */
    public List<Long> slots(int total) {
        return await(() -> slotsAsync(total));
    }

    public CompletableFuture<List<Long>> slotsAsync(int total) {
        return context.start(cancellation -> context.sendUnless(
                        Call.get(path).query("slots", total), cancellation, ErrorCode.MEMBER_NOT_FOUND)
                .thenApply(response -> response.map(found -> found.decode(Model.GroupMember::fromJson))
                        .filter(member -> isMember()
                                && member.session()
                                        .equals(Objects.requireNonNull(current)
                                                .session()
                                                .id()))
                        .map(Model.GroupMember::slots)
                        .orElse(List.of())));
    }

    /** Publishes a new value. If this fails because the session is lost, the member rejoins with the new value. */
    public void publish(Value changed) {
        await(() -> publishAsync(changed));
    }

    public CompletableFuture<Void> publishAsync(Value changed) {
        value.set(Arguments.required("the value", changed));
        return context.start(cancellation -> {
            stop.check();
            return put(Objects.requireNonNull(current), cancellation).thenAccept(joined -> {});
        });
    }

    /** Returns a future that completes when the member has left, or was removed, replaced or denied. */
    public CompletableFuture<Void> ended() {
        return context.observe(() -> ended);
    }

    /** Leaves the group, so that its slots move at once. */
    @Override
    public void close() {
        context.join(this::leave);
    }

    public CompletableFuture<Void> closeAsync() {
        return context.observe(this::leave);
    }

    CompletableFuture<Void> leave() {
        return end(new ClosedException("the member " + id + " has left the group " + group, Effect.NONE));
    }

    private CompletableFuture<Void> end(RuntimeException reason) {
        if (!stop.isCancelled() && !(reason instanceof ClosedException)) {
            Engine.LOG.log(Level.WARNING, "the membership " + path + " has ended: " + reason.getMessage());
        }
        stop.cancel(reason);
        ended.complete(null);
        Release claim = current;
        return claim == null ? completedFuture(null) : claim.closeOwnSession();
    }

    private CompletableFuture<Model.Joined> join(Cancellation cancellation) {
        return ClaimSettings.DEFAULT
                .withTtl(ttl)
                .prepare(context, List.of(path), cancellation)
                .thenCompose(claim -> put(claim, cancellation).whenComplete((joined, error) -> {
                    if (error == null) {
                        current = claim;
                    }
                    if (error != null || stop.isCancelled()) {
                        claim.closeOwnSession();
                    } else {
                        follow(claim.session(), joined.revision());
                    }
                }));
    }

    private CompletableFuture<Model.Joined> put(Release claim, Cancellation cancellation) {
        Value sent = value.get();
        return Futures.attempt(() -> claim.request(Call.put(path).value(sent), cancellation))
                .thenApply(response -> response.decode(Model.Joined::fromJson))
                .whenComplete((joined, error) -> {
                    if (error == null) {
                        accepted = sent;
                    } else if (Failures.isInvalidRequest(Futures.cause(error))) {
                        // Keeping this value would make every attempt to rejoin fail.
                        value.compareAndSet(sent, accepted);
                    }
                });
    }

    private void follow(Session session, long joinedAt) {
        KeepAlive keepAlive = session.keepAlive();
        // The session is this member's own, so a loss in any group concerns it. One before the join is that of an
        // attempt which the node undid, because its response was not delivered.
        keepAlive.listen(renewed -> renewed.lost().stream()
                .filter(lost -> lost.family().equals("groups") && lost.revision() > joinedAt)
                .findAny()
                .ifPresent(lost -> end(new ClaimLostException(
                        "the member " + id + " was removed from the group " + group + ": " + lost.reason(), null))));
        keepAlive.watchForLosses();
        keepAlive.ended().onCancel(reason -> {
            if (reason instanceof SessionLostException) {
                rejoin();
            }
        });
    }

    private void rejoin() {
        var backoff = new Backoff();
        Futures.repeat(() -> Futures.recover(join(stop).thenApply(Optional::of), error -> {
            stop.check();
            Engine.LOG.log(
                    Level.WARNING,
                    "the member " + id + " cannot rejoin the group " + group + ": " + error.getMessage());
            if (context.transport().isDeniedForGood(error)) {
                end(error);
            }
            return Futures.again(context.scheduler().sleep(backoff.next(), stop));
        }));
    }
}
