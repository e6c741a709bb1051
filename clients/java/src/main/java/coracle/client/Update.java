package coracle.client;

import coracle.client.generated.Model;
import java.time.Instant;
import java.util.List;

/**
 * An update from a watch. Every change arrives once and in order, or a {@link Gap} reports that it is missing.
 *
 * @param <I> the type of a snapshot's items
 */
public sealed interface Update<I> {
    /** The whole current state. Replace your copy with it. It arrives at the start and after each gap. */
    record Snapshot<I>(long revision, List<I> items) implements Update<I> {}

    /** All events of one revision. */
    record Change<I>(long revision, Instant time, List<Model.Event> events) implements Update<I> {}

    /** The watch has caught up, and there are no other changes up to this revision. */
    record Synced<I>(long revision) implements Update<I> {}

    /** The changes after {@code from}, up to and including {@code to}, are lost. A snapshot follows. */
    record Gap<I>(long from, long to) implements Update<I> {}

    /** The connection ended or could not be opened. The watch resumes by itself and misses nothing. */
    record Reconnecting<I>(String detail) implements Update<I> {}
}
