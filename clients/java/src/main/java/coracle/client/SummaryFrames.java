package coracle.client;

import coracle.client.generated.Model;
import coracle.client.internal.json.Fields;
import coracle.client.internal.stream.ResumableStream;
import coracle.client.internal.transport.Call;
import java.util.Optional;

/** Interprets the frames of a summary stream. Each summary is complete, so there is no position to resume from. */
final class SummaryFrames implements ResumableStream.Frames<SummaryUpdate> {
    @Override
    public Call resume() {
        return Call.get("/v1/summary");
    }

    @Override
    public Optional<SummaryUpdate> read(String type, Fields frame) {
        return type.equals("summary")
                ? Optional.of(
                        new SummaryUpdate.Current(frame.required("summary", Fields.struct(Model.Summary::fromJson))))
                : Optional.empty();
    }

    @Override
    public SummaryUpdate reconnecting(String detail) {
        return new SummaryUpdate.Reconnecting(detail);
    }
}
