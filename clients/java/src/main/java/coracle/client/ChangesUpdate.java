package coracle.client;

import coracle.client.generated.Model;
import java.util.List;

/** An update from {@link Coracle#changes}. */
public sealed interface ChangesUpdate {
    /** These objects have changed, up to this revision. */
    record Changed(long revision, List<Model.ChangedNames> changes) implements ChangesUpdate {}

    /** The stream is connected, and reports the changes after this revision. */
    record Synced(long revision) implements ChangesUpdate {}

    /** The changes after {@code from}, up to and including {@code to}, are unknown, so any object may have changed. */
    record Gap(long from, long to) implements ChangesUpdate {}

    /** The connection ended or could not be opened. The stream resumes by itself and misses nothing. */
    record Reconnecting(String detail) implements ChangesUpdate {}
}
