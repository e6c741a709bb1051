package coracle.client;

import static coracle.client.Conditions.eventually;
import static org.junit.jupiter.api.Assertions.assertTrue;

import coracle.client.internal.transport.UsualSlots;
import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

@ExtendWith(CoracleExtension.class)
class RenewalBacklogTest {
    @Test
    void aDeliveryCloseToExpiryIsRenewedWhileAllUsualSlotsAreTaken(Coracle coracle) throws Exception {
        var queue = coracle.queue("q");
        var context = queue.source.context();
        var hour = Duration.ofHours(1);
        UsualSlots.takeAll(context);
        queue.send("job");
        String receipt = queue.receive(1, hour).get(0).message().receipt();
        var left = Duration.ofSeconds(12);
        var delivery = new Delivery(receipt, context.scheduler().now().plus(left));
        new DeliveryRenewer(queue.source).add(List.of(delivery), hour);
        eventually("the delivery is renewed", () -> delivery.validFor().compareTo(left) > 0);
    }

    @Test
    void aBacklogOfRetriesWaitsInTheClientUntilTheNodeRecovers(TestServer server) throws Exception {
        var attempts = new ConcurrentHashMap<String, Integer>();
        var failed = ConcurrentHashMap.<String>newKeySet();
        var stalled = new CompletableFuture<Integer>();
        try (var relay = new Relay(server.url());
                var coracle = relay.newClient()) {
            relay.rewrite(target -> {
                if (target.contains("/renew")) {
                    if (failed.add(target.split("/renew")[0])) {
                        return target + "&invalid=true";
                    }
                    // By the last hedge of the first renewal, the others have run out of patience.
                    if (attempts.merge(target.split("/renew")[0], 1, Integer::sum) == 4) {
                        stalled.complete(attempts.size());
                    }
                    stalled.join();
                }
                return target;
            });
            IntStream.rangeClosed(1, 300)
                    .mapToObj(port -> coracle.async().service("web").register("h", port))
                    .toList()
                    .forEach(CompletableFuture::join);
            eventually("all are renewed", () -> stalled.isDone() && attempts.size() == 300);
            assertTrue(stalled.join() <= 256, stalled.join() + " renewals at once");
        } finally {
            stalled.complete(0);
        }
    }
}
