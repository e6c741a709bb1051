package coracle.client.internal.stream;

import coracle.client.internal.Context;
import java.util.ArrayList;
import java.util.List;
import java.util.function.LongSupplier;

/** Divides a client's sessions among as few streams as the server allows. */
public final class LossChannels {
    private final Context context;
    private final List<LossChannel> channels = new ArrayList<>();

    public LossChannels(Context context) {
        this.context = context;
    }

    /**
     * Calls {@code renewNow} when a session changes after {@code renewedRevision}, until the returned action runs. That
     * must happen only once.
     */
    public synchronized Runnable listen(String id, LongSupplier renewedRevision, Runnable renewNow) {
        LossChannel channel = channels.stream()
                .filter(it -> it.has(id))
                .findFirst()
                .or(() -> channels.stream().filter(LossChannel::hasRoom).findFirst())
                .orElseGet(this::addChannel);
        return channel.listen(id, renewedRevision, renewNow);
    }

    private LossChannel addChannel() {
        var channel = new LossChannel(context);
        channels.add(channel);
        return channel;
    }
}
