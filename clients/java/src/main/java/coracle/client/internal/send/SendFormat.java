package coracle.client.internal.send;

import coracle.client.errors.Effect;
import coracle.client.errors.ProtocolException;
import coracle.client.generated.Model;
import java.util.List;
import java.util.Map;
import java.util.function.BiFunction;
import java.util.function.Function;
import java.util.stream.IntStream;

/**
 * Reads the result of each call from the response to a send or publish.
 *
 * @param single decodes the response to one message
 * @param batch decodes the response to a batch of the given size
 */
public record SendFormat<T>(Function<Map<?, ?>, T> single, BiFunction<Map<?, ?>, Integer, List<T>> batch) {
    public static final SendFormat<Model.QueueSentItem> QUEUE =
            new SendFormat<>(Model.QueueSentItem::fromJson, SendFormat::sentItems);
    public static final SendFormat<Model.Published> TOPIC =
            new SendFormat<>(Model.Published::fromJson, SendFormat::publishedItems);

    private static List<Model.QueueSentItem> sentItems(Map<?, ?> json, int size) {
        List<Model.QueueSentItem> items = Model.QueueSentMany.fromJson(json).items();
        if (items.size() != size) {
            throw new ProtocolException(
                    "the response does not have one item per message sent=" + size + " items=" + items.size(),
                    Effect.NONE);
        }
        return items;
    }

    private static List<Model.Published> publishedItems(Map<?, ?> json, int size) {
        Model.Published last = Model.Published.fromJson(json);
        // A publisher that may not read the topic gets 0 for every message.
        return IntStream.rangeClosed(1, size)
                .mapToObj(nth ->
                        new Model.Published(last.revision(), last.seq() == 0 ? 0 : last.seq() - size + nth, null))
                .toList();
    }
}
