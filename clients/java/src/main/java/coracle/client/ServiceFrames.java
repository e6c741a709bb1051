package coracle.client;

import coracle.client.generated.Model;
import coracle.client.internal.json.Fields;
import coracle.client.internal.transport.Call;
import java.util.Optional;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/** Interprets the frames of a service's watch, and remembers what the latest update said about the whole service. */
final class ServiceFrames extends ChangeFrames<Model.Instance> {
    private @Nullable String strategy;
    private boolean isDegraded;

    ServiceFrames(Supplier<Call> request) {
        super(request, Model.Instance::fromJson, WatchOption.collectForRevisions());
    }

    @Nullable
    String strategy() {
        return strategy;
    }

    boolean isDegraded() {
        return isDegraded;
    }

    @Override
    public Optional<Update<Model.Instance>> read(String type, Fields frame) {
        if (type.equals("snapshot")) {
            strategy = frame.optional("strategy", Fields.STRING);
        }
        if (type.equals("snapshot") || type.equals("change")) {
            isDegraded = frame.flag("degraded");
        }
        return super.read(type, frame);
    }
}
