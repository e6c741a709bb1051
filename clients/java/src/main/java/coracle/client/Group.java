package coracle.client;

import static coracle.client.internal.concurrent.Blocking.await;

import coracle.client.generated.Model;
import coracle.client.internal.Arguments;
import coracle.client.internal.Context;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.json.Text;
import coracle.client.internal.transport.Call;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/** A set of live members, among which a fixed number of slots is divided. */
public final class Group {
    private final Context context;
    private final String name;
    private final String path;
    private final Duration ttl;

    Group(Context context, String name) {
        this(context, name, Session.DEFAULT_TTL);
    }

    private Group(Context context, String name, Duration ttl) {
        this.context = context;
        this.name = name;
        this.ttl = ttl;
        path = "/v1/groups/" + Text.segment(name);
    }

    /** Sets how long a crashed member keeps its slots, 15 s by default. */
    public Group ttl(Duration duration) {
        return new Group(context, name, Durations.positive("the TTL", duration));
    }

    /** Joins the group. Use a stable ID, such as the host name. */
    public Membership join(String id) {
        return join(id, Value.of(""));
    }

    /** Joins the group, and publishes a value such as an address. */
    public Membership join(String id, Value value) {
        return await(() -> async().join(id, value));
    }

    public Model.Group show() {
        return await(() -> async().show());
    }

    /** Returns the members with their shares of {@code slots} slots. The {@code view} identifies this assignment. */
    public Model.Group shares(int slots) {
        return await(() -> async().shares(slots));
    }

    /** Waits until the group has at least {@code min} members. Returns nothing if {@code wait} ends first. */
    public Optional<Model.Group> awaitSize(int min, Duration wait) {
        return await(() -> async().awaitSize(min, wait));
    }

    /** Watches members join and leave. */
    public Watch<Update<Model.Group>> watch(WatchOption... options) {
        return ChangeFrames.watch(context, () -> Call.get(path), Model.Group::fromJson, options);
    }

    public Async async() {
        return new Async();
    }

    /** The same calls, returning futures. */
    public final class Async {
        private Async() {}

        public CompletableFuture<Membership> join(String id) {
            return join(id, Value.of(""));
        }

        public CompletableFuture<Membership> join(String id, Value value) {
            var membership = new Membership(context, name, id, ttl, Arguments.required("the value", value));
            return context.start(membership::start, Membership::leave);
        }

        public CompletableFuture<Model.Group> show() {
            return context.call(Call.get(path), Model.Group::fromJson);
        }

        public CompletableFuture<Model.Group> shares(int slots) {
            return context.call(Call.get(path).query("slots", slots), Model.Group::fromJson);
        }

        public CompletableFuture<Optional<Model.Group>> awaitSize(int min, Duration wait) {
            Context.Deadline deadline = context.deadline(wait);
            return context.start(cancellation -> Futures.repeat(() -> {
                Duration step = deadline.step(Context.WAIT_STEP);
                return context.send(
                                Call.get(path)
                                        .query("min", step.isZero() ? null : min)
                                        .waiting(step),
                                cancellation)
                        .thenApply(response -> {
                            var group = response.decodeIfPresent(Model.Group::fromJson)
                                    .filter(found -> found.size() >= min);
                            return group.isPresent() || deadline.hasPassed() ? Optional.of(group) : Optional.empty();
                        });
            }));
        }
    }
}
