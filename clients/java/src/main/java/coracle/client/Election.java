package coracle.client;

import static coracle.client.internal.concurrent.Blocking.await;

import coracle.client.generated.ErrorCode;
import coracle.client.generated.Model;
import coracle.client.internal.Arguments;
import coracle.client.internal.Context;
import coracle.client.internal.json.Text;
import coracle.client.internal.transport.Call;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;

/** A leader election. To acquire is to campaign, the claim is the term, and closing it resigns. */
public final class Election extends Claimable<Election> {
    private final String name;
    private final String path;
    private final Value value;
    private final @Nullable Integer priority;

    Election(Context context, String name) {
        this(context, ClaimSettings.DEFAULT, name, Value.of(""), null);
    }

    private Election(Context context, ClaimSettings settings, String name, Value value, @Nullable Integer priority) {
        super(context, settings);
        this.name = name;
        this.path = "/v1/elections/" + Text.segment(name);
        this.value = value;
        this.priority = priority;
    }

    /** Sets what this candidate publishes as the leader, such as its address. */
    public Election value(Value published) {
        return new Election(context, settings, name, Arguments.required("the value", published), priority);
    }

    public Election value(String published) {
        return value(Value.of(published));
    }

    /** Moves ahead of candidates with a lower priority, 0 to 255. It never displaces the leader. */
    public Election priority(int rank) {
        return new Election(context, settings, name, value, rank);
    }

    /** Returns the leader with its value, or nothing if there is none. */
    public Optional<Model.Leader> leader() {
        return await(() -> async().leader());
    }

    /** Publishes a new value during a term. */
    public void proclaim(Claim term, Value published) {
        await(() -> async().proclaim(term, published));
    }

    public Watch<Update<Model.Election>> watch(WatchOption... options) {
        return ChangeFrames.watch(context, () -> Call.get(path), Model.Election::fromJson, options);
    }

    @Override
    public Async async() {
        return new Async();
    }

    @Override
    Election with(ClaimSettings changed) {
        return new Election(context, changed, name, value, priority);
    }

    @Override
    Acquisition.Target target() {
        return Acquisition.Target.of(
                "elections",
                name,
                "resign",
                () -> Call.post(path + "/campaign").query("priority", priority).value(value));
    }

    /** The same calls, returning futures. */
    public final class Async extends Claimable.Async {
        private Async() {
            super(Election.this);
        }

        public CompletableFuture<Optional<Model.Leader>> leader() {
            return context.find(
                    Call.get(path).query("format", "json"),
                    json -> Model.Election.fromJson(json).leader(),
                    ErrorCode.ELECTION_VACANT);
        }

        public CompletableFuture<Void> proclaim(Claim term, Value published) {
            Arguments.required("the term", term);
            return context.run(Call.post(path + "/proclaim")
                    .query("session", term.session().id())
                    .query("token", term.token())
                    .value(published));
        }
    }
}
