package coracle.client;

import static coracle.client.internal.concurrent.Blocking.await;

import coracle.client.generated.ErrorCode;
import coracle.client.generated.Model;
import coracle.client.internal.Context;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.json.Fields;
import coracle.client.internal.json.Text;
import coracle.client.internal.transport.Call;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Function;

/** The key-value store. */
public final class Kv {
    private static final String POLICIES = "/v1/versions/policies";

    private final Context context;

    Kv(Context context) {
        this.context = context;
    }

    /** Reads a key's value and revisions, or nothing if the key does not exist. */
    public Optional<Model.Entry> get(String key) {
        return await(() -> async().get(key));
    }

    /** Reads a key as it was at a past revision, or nothing if it did not exist then. */
    public Optional<Model.Entry> get(String key, long revision) {
        return await(() -> async().get(key, revision));
    }

    /** Reads a key's value as text, or nothing if the key does not exist. */
    public Optional<String> getText(String key) {
        return await(() -> async().getText(key));
    }

    public Model.Put put(String key, Value value, WriteOption... options) {
        return await(() -> async().put(key, value, options));
    }

    public Model.Put put(String key, String text, WriteOption... options) {
        return put(key, Value.of(text), options);
    }

    /** Writes to a generated key under {@code folder}, which ends with a slash. Generated keys sort in write order. */
    public Model.Put append(String folder, Value value, WriteOption... options) {
        return await(() -> async().append(folder, value, options));
    }

    /** Gives an existing key a deadline, without rewriting its value; otherwise {@code key_not_found}. */
    public Model.Put expire(String key, Duration time, WriteOption... options) {
        return await(() -> async().expire(key, time, options));
    }

    /** Like {@link #expire(String, Duration, WriteOption...)}, with a time that must be in the future. */
    public Model.Put expire(String key, Instant deadline, WriteOption... options) {
        return await(() -> async().expire(key, deadline, options));
    }

    /** Removes an existing key's deadline or session, without rewriting its value; otherwise {@code key_not_found}. */
    public Model.Put persist(String key, WriteOption... options) {
        return await(() -> async().persist(key, options));
    }

    /** Deletes a key. Deleting one that does not exist is not an error. */
    public Model.Deleted delete(String key, WriteOption... options) {
        return await(() -> async().delete(key, options));
    }

    /** Deletes all keys under a prefix. Unlike {@link Txn#deletePrefix}, this is not atomic for thousands of keys. */
    public Model.Deleted deletePrefix(String prefix, WriteOption... options) {
        return await(() -> async().deletePrefix(prefix, options));
    }

    /** Reads all keys under a prefix, as of one revision. For ranges, single pages and history, use {@link Coracle#api}. */
    public List<Model.Entry> list(String prefix) {
        return await(() -> async().list(prefix));
    }

    /** Like {@link #list(String)}, for the keys that contain a text, ignoring case. */
    public List<Model.Entry> list(String prefix, String contains) {
        return await(() -> async().list(prefix, contains));
    }

    /** Returns the number of keys under a prefix. */
    public long count(String prefix) {
        return await(() -> async().count(prefix));
    }

    /** Like {@link #count(String)}, for the keys that contain a text, ignoring case. */
    public long count(String prefix, String contains) {
        return await(() -> async().count(prefix, contains));
    }

    /** Returns a handle to the versions of one key under a versioned prefix. */
    public Versions versions(String key) {
        return new Versions(context, "key", key);
    }

    /** Returns a handle to the versions of all keys under a prefix, which lies within one versioned prefix. */
    public Versions prefixVersions(String prefix) {
        return new Versions(context, "prefix", prefix);
    }

    /**
     * Makes each key under a prefix keep its last {@code keep} versions. The time for which a deleted key keeps them
     * stays as it is, or is 30 days for a new prefix.
     */
    public Model.VersionPolicy setVersionPolicy(String prefix, int keep) {
        return await(() -> async().setVersionPolicy(prefix, keep));
    }

    /** Like {@link #setVersionPolicy(String, int)}, with the time for which a deleted key keeps its versions. */
    public Model.VersionPolicy setVersionPolicy(String prefix, int keep, Duration keepDeleted) {
        return await(() -> async().setVersionPolicy(prefix, keep, keepDeleted));
    }

    /** Lists the versioned prefixes that the caller may read. */
    public List<Model.VersionPolicy> versionPolicies() {
        return await(() -> async().versionPolicies());
    }

    /** Stops keeping versions under a prefix, and removes them. The keys stay. */
    public Model.Deleted deleteVersionPolicy(String prefix) {
        return await(() -> async().deleteVersionPolicy(prefix));
    }

    /** Watches all keys under a prefix, starting with a snapshot. */
    public Watch<Update<Model.Entry>> watchPrefix(String prefix, WatchOption... options) {
        return ChangeFrames.watch(context, () -> under(prefix), Model.Entry::fromJson, options);
    }

    /** Watches one key, starting with a snapshot. */
    public Watch<Update<Model.Entry>> watch(String key, WatchOption... options) {
        return ChangeFrames.watch(context, () -> Call.forKey("GET", key), Model.Entry::fromJson, options);
    }

    /** Loads the keys under a prefix into a local copy that stays current. */
    public Mirror mirror(String prefix) {
        return await(() -> async().mirror(prefix));
    }

    public Async async() {
        return new Async();
    }

    private static Call under(String prefix) {
        return Call.get("/v1/kv")
                .query("prefix", Text.checked("the prefix", prefix).isEmpty() ? null : prefix);
    }

    /** The same calls, returning futures. */
    public final class Async {
        private Async() {}

        public CompletableFuture<Optional<Model.Entry>> get(String key) {
            return read(key, Call.forKey("GET", key), entry -> entry);
        }

        public CompletableFuture<Optional<Model.Entry>> get(String key, long revision) {
            return read(key, Call.forKey("GET", key).query("revision", revision), entry -> entry);
        }

        public CompletableFuture<Optional<String>> getText(String key) {
            return read(
                    key,
                    Call.forKey("GET", key),
                    entry -> Objects.requireNonNull(entry.value()).text());
        }

        private <T> CompletableFuture<Optional<T>> read(String key, Call call, Function<Model.Entry, T> result) {
            return context.start(cancellation -> context.sendUnless(call, cancellation, ErrorCode.KEY_NOT_FOUND)
                    .thenApply(response -> response.map(found -> result.apply(found.entry(key)))));
        }

        public CompletableFuture<Model.Put> put(String key, Value value, WriteOption... options) {
            return context.call(WriteOption.apply(Call.forKey("PUT", key).value(value), options), Model.Put::fromJson);
        }

        public CompletableFuture<Model.Put> put(String key, String text, WriteOption... options) {
            return put(key, Value.of(text), options);
        }

        public CompletableFuture<Model.Put> append(String folder, Value value, WriteOption... options) {
            return context.call(
                    WriteOption.apply(Call.forKey("POST", folder).value(value), options), Model.Put::fromJson);
        }

        public CompletableFuture<Model.Put> expire(String key, Duration time, WriteOption... options) {
            return keepValue(WriteOption.apply(Call.forKey("PUT", key), WriteOption.expiresIn(time)), options);
        }

        public CompletableFuture<Model.Put> expire(String key, Instant deadline, WriteOption... options) {
            return keepValue(WriteOption.apply(Call.forKey("PUT", key), WriteOption.expiresAt(deadline)), options);
        }

        public CompletableFuture<Model.Put> persist(String key, WriteOption... options) {
            return keepValue(Call.forKey("PUT", key), options);
        }

        private CompletableFuture<Model.Put> keepValue(Call put, WriteOption... options) {
            return context.call(WriteOption.apply(put.flag("keep_value", true), options), Model.Put::fromJson);
        }

        public CompletableFuture<Model.Deleted> delete(String key, WriteOption... options) {
            return context.call(WriteOption.apply(Call.forKey("DELETE", key), options), Model.Deleted::fromJson);
        }

        public CompletableFuture<Model.Deleted> deletePrefix(String prefix, WriteOption... options) {
            return context.call(
                    WriteOption.apply(Call.delete("/v1/kv").required("prefix", prefix), options),
                    Model.Deleted::fromJson);
        }

        public CompletableFuture<List<Model.Entry>> list(String prefix) {
            return context.list(under(prefix), Model.Entry::fromJson);
        }

        public CompletableFuture<List<Model.Entry>> list(String prefix, String contains) {
            return context.list(under(prefix).required("contains", contains), Model.Entry::fromJson);
        }

        public CompletableFuture<Long> count(String prefix) {
            return addCounts(under(prefix));
        }

        public CompletableFuture<Long> count(String prefix, String contains) {
            return addCounts(under(prefix).required("contains", contains));
        }

        private CompletableFuture<Long> addCounts(Call call) {
            call.flag("count_only", true);
            var total = new AtomicLong();
            return context.start(cancellation -> Futures.repeat(() -> context.send(call, cancellation)
                    .thenApply(response -> response.decode(json -> {
                        var page = new Fields(json);
                        total.addAndGet(page.required("count", Fields.LONG));
                        String cursor = page.optional("next_cursor", Fields.STRING);
                        call.query("cursor", cursor);
                        return cursor == null ? Optional.of(total.get()) : Optional.empty();
                    }))));
        }

        public Versions.Async versions(String key) {
            return Kv.this.versions(key).async();
        }

        public Versions.Async prefixVersions(String prefix) {
            return Kv.this.prefixVersions(prefix).async();
        }

        public CompletableFuture<Model.VersionPolicy> setVersionPolicy(String prefix, int keep) {
            return context.call(policy(prefix, keep), Model.VersionPolicy::fromJson);
        }

        public CompletableFuture<Model.VersionPolicy> setVersionPolicy(String prefix, int keep, Duration keepDeleted) {
            Call call = policy(prefix, keep).query("keep_deleted", Durations.positive("keepDeleted", keepDeleted));
            return context.call(call, Model.VersionPolicy::fromJson);
        }

        private Call policy(String prefix, int keep) {
            return Call.put(POLICIES)
                    .required("prefix", prefix)
                    .query("keep", keep)
                    .flag("merge", true);
        }

        public CompletableFuture<List<Model.VersionPolicy>> versionPolicies() {
            return context.call(
                    Call.get(POLICIES),
                    json -> Model.VersionPolicies.fromJson(json).items());
        }

        public CompletableFuture<Model.Deleted> deleteVersionPolicy(String prefix) {
            return context.call(Call.delete(POLICIES).required("prefix", prefix), Model.Deleted::fromJson);
        }

        public Watch<Update<Model.Entry>> watchPrefix(String prefix, WatchOption... options) {
            return Kv.this.watchPrefix(prefix, options);
        }

        public Watch<Update<Model.Entry>> watch(String key, WatchOption... options) {
            return Kv.this.watch(key, options);
        }

        public CompletableFuture<Mirror> mirror(String prefix) {
            return context.start(cancellation -> new Mirror(watchPrefix(prefix)).start(cancellation), Mirror::close);
        }
    }
}
