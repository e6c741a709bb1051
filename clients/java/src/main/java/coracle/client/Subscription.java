package coracle.client;

import static coracle.client.internal.concurrent.Blocking.await;

import coracle.client.generated.ErrorCode;
import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.client.internal.Arguments;
import coracle.client.internal.Context;
import coracle.client.internal.json.Text;
import coracle.client.internal.transport.Call;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;

/** A durable position in a topic or pattern. Each message goes to one of its consumers, as in a queue. */
public final class Subscription extends Inbox<Model.TopicDelivery, Subscription> {
    Subscription(Context context, String topic, String name) {
        this(Source.of(
                context,
                "/v1/topics/" + Text.segment(topic) + "/subscriptions/" + Text.segment(name),
                Model.TopicDelivery::fromJson,
                () -> new Requests.Operation().topic(topic).subscription(name)));
    }

    private Subscription(Source<Model.TopicDelivery> source) {
        super(source);
    }

    /** Reports messages that retention removed before they were delivered. By default, a warning is logged. */
    public Subscription onGap(Consumer<Model.Gap> listener) {
        return with(source.withOnGap(Arguments.required("the listener", listener)));
    }

    /**
     * Creates the subscription, or changes only the settings that are set and keeps all others. {@code forwardTo} names
     * a queue that gets each message, and an empty name stops the forwarding. Receiving from a subscription that
     * forwards fails with {@code subscription_forwards}.
     */
    public Model.Subscription declare(Requests.SubscriptionConfig config) {
        return await(() -> async().declare(config));
    }

    /** The same as {@link #declare}. */
    public Model.Subscription configure(Requests.SubscriptionConfig config) {
        return await(() -> async().configure(config));
    }

    /**
     * Like {@link #configure}, but first returns the named settings, such as {@code "filter"}, to their defaults.
     * {@code "all"} names every setting.
     */
    public Model.Subscription resetConfig(List<String> names, Requests.SubscriptionConfig config) {
        return await(() -> async().resetConfig(names, config));
    }

    /** Returns the position and the lag, or nothing if the subscription does not exist. */
    public Optional<Model.Subscription> show() {
        return await(() -> async().show());
    }

    /** Moves to {@code new}, {@code first}, {@code last}, a time or a sequence number. */
    public Model.Subscription seek(String position) {
        return await(() -> async().seek(position));
    }

    public void delete() {
        await(() -> async().delete());
    }

    @Override
    public Async async() {
        return new Async();
    }

    @Override
    Subscription with(Source<Model.TopicDelivery> changed) {
        return new Subscription(changed);
    }

    /** The same calls, returning futures. */
    public final class Async extends Inbox.Async<Model.TopicDelivery> {
        private Async() {
            super(Subscription.this.source);
        }

        public CompletableFuture<Model.Subscription> declare(Requests.SubscriptionConfig config) {
            return configure(config);
        }

        public CompletableFuture<Model.Subscription> configure(Requests.SubscriptionConfig config) {
            return resetConfig(List.of(), config);
        }

        public CompletableFuture<Model.Subscription> resetConfig(
                List<String> names, Requests.SubscriptionConfig config) {
            return context.call(Call.settings(path, names, config), Model.Subscription::fromJson);
        }

        public CompletableFuture<Optional<Model.Subscription>> show() {
            return context.find(Call.get(path), Model.Subscription::fromJson, ErrorCode.SUBSCRIPTION_NOT_FOUND);
        }

        public CompletableFuture<Model.Subscription> seek(String position) {
            return context.call(Call.post(path + "/seek").required("to", position), Model.Subscription::fromJson);
        }

        public CompletableFuture<Void> delete() {
            return context.run(Call.delete(path));
        }
    }
}
