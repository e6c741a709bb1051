package coracle.client;

import static coracle.client.internal.concurrent.Blocking.await;
import static java.util.concurrent.CompletableFuture.completedFuture;

import coracle.client.errors.ClosedException;
import coracle.client.generated.Model;
import coracle.client.internal.Engine;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.json.Text;
import java.lang.System.Logger.Level;
import java.util.Collections;
import java.util.Optional;
import java.util.SortedMap;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import org.jspecify.annotations.Nullable;

/**
 * A local copy of the keys under a prefix, which a watch keeps current. It always shows the state of one revision, and
 * keeps that state while the cluster is unreachable.
 */
public final class Mirror implements AutoCloseable {
    private final Watch<Update<Model.Entry>> watch;
    private final CompletableFuture<Mirror> loaded = new CompletableFuture<>();
    private final TreeMap<String, Value> values = new TreeMap<>();
    private @Nullable SortedMap<String, Value> copy;
    private long revision;
    /** Whether a new cluster, which can repeat any earlier revision, has taken over since a wait last returned. */
    private boolean isReplaced;

    private boolean isConnected;
    private @Nullable RuntimeException failure;
    private CompletableFuture<Void> changed = new CompletableFuture<>();

    Mirror(Watch<Update<Model.Entry>> watch) {
        this.watch = watch;
        watch.outlastRejections();
    }

    CompletableFuture<Mirror> start(Cancellation cancellation) {
        // Readers share the copy's lock, so no timer or network thread may wait for it.
        Executor updates = watch.context().scheduler();
        Futures.<Void>repeat(() -> Futures.again(watch.take().thenAcceptAsync(this::apply, updates)))
                .whenCompleteAsync((value, error) -> fail(Futures.cause(error)), updates);
        return cancellation.bind(loaded).whenComplete((mirror, error) -> {
            if (error != null) {
                close();
            }
        });
    }

    /**
     * Returns the value of a full key, including the prefix. Like all reads, it throws the error that has ended the
     * watch, such as a revoked token, instead of returning a value that will never change again.
     */
    public synchronized Optional<Value> get(String key) {
        check();
        return Optional.ofNullable(values.get(Text.checked("a key", key)));
    }

    /** Returns an immutable copy of all keys and values. */
    public synchronized SortedMap<String, Value> snapshot() {
        check();
        if (copy == null) {
            copy = Collections.unmodifiableSortedMap(new TreeMap<>(values));
        }
        return copy;
    }

    /** Returns the revision of the last change or snapshot. */
    public synchronized long revision() {
        return revision;
    }

    /** Returns false while the watch reconnects, when the copy may be out of date. */
    public synchronized boolean isConnected() {
        return isConnected;
    }

    /**
     * Waits until the copy has changed since {@link #revision} was {@code seen}, and returns the new revision. If the
     * cluster was replaced by a new one, that can be smaller or the same. Only the first call after such a replacement
     * is sure to notice it, so give each loop that waits its own mirror.
     */
    public long awaitChange(long seen) {
        return await(() -> awaitChangeAsync(seen));
    }

    public CompletableFuture<Long> awaitChangeAsync(long seen) {
        return watch.context()
                .start(cancellation -> cancellation.waitFor(changeSince(seen)).thenApply(_ -> report()));
    }

    private synchronized CompletableFuture<Void> changeSince(long seen) {
        check();
        return revision == seen && !isReplaced ? changed : completedFuture(null);
    }

    private synchronized long report() {
        check();
        isReplaced = false;
        return revision;
    }

    @Override
    public void close() {
        watch.close();
    }

    private void check() {
        if (failure != null) {
            throw failure;
        }
    }

    private void apply(Update<Model.Entry> update) {
        CompletableFuture<Void> awaited;
        synchronized (this) {
            if (isConnected && update instanceof Update.Reconnecting<Model.Entry> outage) {
                Engine.LOG.log(Level.WARNING, "a mirror cannot be updated, and keeps trying: " + outage.detail());
            }
            isConnected = !(update instanceof Update.Reconnecting || update instanceof Update.Gap);

            if (update instanceof Update.Snapshot<Model.Entry> snapshot) {
                values.clear();
                snapshot.items().forEach(entry -> store(entry.key(), entry.value()));
                if (loaded.isDone() && snapshot.revision() <= revision) {
                    isReplaced = true;
                }
                revision = snapshot.revision();
            } else if (update instanceof Update.Change<Model.Entry> change) {
                change.events().stream()
                        .filter(event -> event.value() != null || event.op().equals("delete"))
                        .forEach(event -> store(event.key(), event.op().equals("delete") ? null : event.value()));
                revision = change.revision();
            } else {
                return;
            }

            copy = null;
            awaited = changed;
            changed = new CompletableFuture<>();
        }

        loaded.complete(this);
        awaited.complete(null);
    }

    private void store(@Nullable String key, @Nullable Value value) {
        if (key == null) {
            Engine.LOG.log(Level.WARNING, "a mirror leaves out a key that is not valid UTF-8; read it with a watch");
        } else if (value == null) {
            values.remove(key);
        } else {
            values.put(key, value);
        }
    }

    private void fail(RuntimeException error) {
        CompletableFuture<Void> awaited;
        synchronized (this) {
            awaited = changed;
            failure = error;
            isConnected = false;
        }
        if (!loaded.completeExceptionally(error) && !(error instanceof ClosedException)) {
            Engine.LOG.log(Level.WARNING, "a mirror is no longer updated: " + error.getMessage());
        }
        awaited.complete(null);
    }
}
