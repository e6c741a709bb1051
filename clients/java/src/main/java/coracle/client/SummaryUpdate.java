package coracle.client;

import coracle.client.generated.Model;

/** An update from {@link Coracle#watchSummary}. */
public sealed interface SummaryUpdate {
    /** The current summary. It has no samples if they are those of the previous one. */
    record Current(Model.Summary summary) implements SummaryUpdate {}

    /** The connection ended or could not be opened, so the previous summary is out of date. The stream resumes. */
    record Reconnecting(String detail) implements SummaryUpdate {}
}
