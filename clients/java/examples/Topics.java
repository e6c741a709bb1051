import coracle.client.Coracle;
import coracle.client.TopicUpdate;
import coracle.client.WatchOption;
import coracle.client.generated.Requests;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;

/** Reads a topic as a live stream and through a durable subscription. */
final class Topics {
    private Topics() {}

    public static void main(String[] arguments) {
        try (var coracle = new Coracle()) {
            var streamed = new ArrayList<String>();
            coracle.topic("orders.paid").publish("4711");
            // docs:begin
            var invoices = coracle.topic("orders.paid").subscription("invoices");
            invoices.configure(new Requests.SubscriptionConfig().from("first"));
            // A subscription keeps its position, and gives each message to one of its consumers.
            var job = invoices.receive(1, Duration.ofMinutes(1)).get(0);
            job.ack();
            // A stream gives every message to every reader, and resumes by itself.
            try (var orders = coracle.topic("orders.*").subscribe(WatchOption.fromFirst())) {
                if (orders.next() instanceof TopicUpdate.Messages batch) {
                    batch.messages()
                            .forEach(message -> streamed.add(message.value().text()));
                }
            }
            // docs:end
            Expect.equal("4711", job.text());
            Expect.equal(List.of("4711"), streamed);
        }
    }
}
