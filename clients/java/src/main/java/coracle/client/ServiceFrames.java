package coracle.client;

import coracle.client.generated.Model;
import coracle.client.internal.json.Fields;
import coracle.client.internal.stream.ResumableStream;
import coracle.client.internal.transport.Call;
import java.util.Optional;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/** Interprets the frames of a service's watch, and remembers what the latest update said about the whole service. */
final class ServiceFrames implements ResumableStream.Frames<Update<Model.Instance>> {
    private final ChangeFrames<Model.Instance> changes;
    private @Nullable String strategy;
    private boolean isDegraded;

    ServiceFrames(Supplier<Call> request) {
        changes = new ChangeFrames<>(request, Model.Instance::fromJson, WatchOption.collectForRevisions());
    }

    @Nullable
    String strategy() {
        return strategy;
    }

    boolean isDegraded() {
        return isDegraded;
    }

    @Override
    public Call resume() {
        return changes.resume();
    }

    @Override
    public Optional<Update<Model.Instance>> read(String type, Fields frame) {
        if (type.equals("snapshot")) {
            strategy = frame.optional("strategy", Fields.STRING);
        }
        if (type.equals("snapshot") || type.equals("change")) {
            isDegraded = frame.flag("degraded");
        }
        return changes.read(type, frame);
    }

    @Override
    public Update<Model.Instance> reconnecting(String detail) {
        return changes.reconnecting(detail);
    }

    @Override
    public Optional<Update<Model.Instance>> forgetPosition() {
        return changes.forgetPosition();
    }

    @Override
    public boolean recoverFromRestore() {
        return changes.recoverFromRestore();
    }
}
