package coracle.client;

import coracle.client.generated.Model;
import java.util.List;

/** An update from a stream of messages. Every message arrives once and in order, or a {@link Gap} reports it. */
public sealed interface TopicUpdate {
    /** The messages of one revision. To continue from here later, pass {@code after} to {@link WatchOption#after}. */
    record Messages(long after, List<Model.TopicMessage> messages) implements TopicUpdate {}

    /** All retained messages have arrived. Later ones are live. */
    record Synced(long after) implements TopicUpdate {}

    /** Retention removed the messages after {@code from}, up to and including {@code to}, before they were read. */
    record Gap(long from, long to) implements TopicUpdate {}

    /** The connection ended or could not be opened. The stream resumes by itself and misses nothing. */
    record Reconnecting(String detail) implements TopicUpdate {}
}
