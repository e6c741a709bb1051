package consumer;

import coracle.client.generated.Requests;
import coracle.client.testing.TestServer;
import java.time.Duration;

/** Uses the packaged client as a module, without JUnit. */
public final class Main {
    private Main() {}

    public static void main(String[] arguments) {
        try (var server = TestServer.start();
                var coracle = server.newClient()) {
            coracle.queue("q").configure(new Requests.QueueConfig().maxDeliveries(3));
            coracle.lock("a").run(Duration.ZERO, held -> coracle.kv().put("k", "packaged", held.fence()));
            if (!coracle.kv().getText("k").orElseThrow().equals("packaged")) {
                throw new AssertionError("the key has another value");
            }
            System.out.println("the packaged client works");
        }
    }
}
