import coracle.client.Coracle;
import coracle.client.Message;
import coracle.client.WriteOption;
import coracle.client.generated.Requests;
import java.time.Duration;

/** Collects ten parts, and receives them as one batch. */
final class BarrierQueues {
    private BarrierQueues() {}

    public static void main(String[] arguments) {
        try (var coracle = new Coracle()) {
            // docs:begin
            var squares = coracle.queue("squares");
            var ten = new Requests.QueueBarrier().size(10).delivery("batch");
            var state =
                    squares.configure(new Requests.QueueConfig().kind("barrier").barrier(ten));
            var generation = WriteOption.generation(state.filling().generation());
            // Map: this usually runs on ten machines. With its ID and generation, a part is safe to resend.
            for (int n = 1; n <= 10; n++) {
                squares.send(Message.of(String.valueOf(n * n)).id("part-" + n), generation);
            }
            // Reduce: nothing is delivered until the tenth part has arrived.
            var batch = squares.receive(1, Duration.ofMinutes(1)).get(0);
            var parts = squares.items(batch).stream().map(part -> part.value().text());
            int sum = parts.mapToInt(Integer::parseInt).sum();
            batch.ack();
            // docs:end
            Expect.equal(385, sum);
        }
    }
}
