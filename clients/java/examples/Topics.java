import coracle.client.Coracle;
import coracle.client.TopicUpdate;
import coracle.client.WatchOption;
import coracle.client.generated.Requests;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;

/** Forwards a topic into a queue for a worker, and reads it as a live stream. */
final class Topics {
    private Topics() {}

    public static void main(String[] arguments) {
        try (var coracle = new Coracle()) {
            var streamed = new ArrayList<String>();
            var invoiced = new CompletableFuture<String>();
            // docs:begin
            // The queue gets every order, also while no worker runs. `declare` keeps all other settings.
            var forwarding = new Requests.SubscriptionConfig().forwardTo("invoices");
            coracle.topic("orders.*").subscription("invoices").declare(forwarding);
            coracle.topic("orders.paid").publish("4711");
            var invoices = coracle.queue("invoices");
            var worker = invoices.work(1, job -> invoiced.complete(job.topic().orElseThrow() + " " + job.text()));
            invoiced.join();
            worker.close();

            // A stream gives every message to every reader, and resumes by itself.
            try (var orders = coracle.topic("orders.*").subscribe(WatchOption.fromFirst())) {
                if (orders.next() instanceof TopicUpdate.Messages batch) {
                    batch.messages()
                            .forEach(message -> streamed.add(message.value().text()));
                }
            }
            // docs:end
            Expect.equal("orders.paid 4711", invoiced.join());
            Expect.equal(List.of("4711"), streamed);
        }
    }
}
