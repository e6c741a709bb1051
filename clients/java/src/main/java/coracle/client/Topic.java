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

/** A log of messages for publish and subscribe, or a pattern that matches several topics. */
public final class Topic {
    private final Context context;
    private final String name;
    private final String path;

    Topic(Context context, String name) {
        this.context = context;
        this.name = name;
        path = "/v1/topics/" + Text.segment(name);
    }

    /** Stores a message exactly once, however often the call is retried. The topic is created if necessary. */
    public Model.Published publish(Message message, WriteOption... options) {
        return await(() -> async().publish(message, options));
    }

    public Model.Published publish(String text, WriteOption... options) {
        return publish(Message.of(text), options);
    }

    /** Publishes several messages atomically. */
    public Model.Published publishAll(List<Message> messages, WriteOption... options) {
        return await(() -> async().publishAll(messages, options));
    }

    /** Streams every message to this reader. By default it starts with those published after the first {@code Synced}. */
    public Watch<TopicUpdate> subscribe(WatchOption... options) {
        var settings = WatchOption.collect(options);
        return new Watch<>(context, new MessageFrames(path + "/messages", settings), settings.heartbeat);
    }

    /** Returns a handle for a durable subscription, whose consumers share the messages. */
    public Subscription subscription(String subscription) {
        return new Subscription(context, name, subscription);
    }

    /** Changes the settings that are set in {@code config}, and keeps all others. */
    public Model.Topic configure(Requests.TopicConfig config) {
        return await(() -> async().configure(config));
    }

    /**
     * Like {@link #configure}, but first returns the named settings, such as {@code "max_age"}, to their defaults.
     * {@code "all"} names every setting.
     */
    public Model.Topic resetConfig(List<String> names, Requests.TopicConfig config) {
        return await(() -> async().resetConfig(names, config));
    }

    public Optional<Model.Topic> show() {
        return await(() -> async().show());
    }

    /** Deletes the topic with its messages and subscriptions. */
    public void delete() {
        await(() -> async().delete());
    }

    public Async async() {
        return new Async();
    }

    /** The same calls, returning futures. */
    public final class Async {
        private Async() {}

        public CompletableFuture<Model.Published> publish(Message message, WriteOption... options) {
            Call call = Arguments.required("the message", message).toCall(path + "/messages");
            return context.sendMessage(path, WriteOption.apply(call, options), Model.Published::fromJson);
        }

        public CompletableFuture<Model.Published> publish(String text, WriteOption... options) {
            return publish(Message.of(text), options);
        }

        public CompletableFuture<Model.Published> publishAll(List<Message> messages, WriteOption... options) {
            return context.call(
                    WriteOption.apply(Message.batch(path + "/messages", messages), options), Model.Published::fromJson);
        }

        public Watch<TopicUpdate> subscribe(WatchOption... options) {
            return Topic.this.subscribe(options);
        }

        public Subscription.Async subscription(String subscription) {
            return Topic.this.subscription(subscription).async();
        }

        public CompletableFuture<Model.Topic> configure(Requests.TopicConfig config) {
            return resetConfig(List.of(), config);
        }

        public CompletableFuture<Model.Topic> resetConfig(List<String> names, Requests.TopicConfig config) {
            return context.call(Call.settings(path, names, config), Model.Topic::fromJson);
        }

        public CompletableFuture<Optional<Model.Topic>> show() {
            return context.find(Call.get(path), Model.Topic::fromJson, ErrorCode.TOPIC_NOT_FOUND);
        }

        public CompletableFuture<Void> delete() {
            return context.run(Call.delete(path));
        }
    }
}
