package coracle.client.internal.transport;

import static java.nio.charset.StandardCharsets.US_ASCII;
import static org.junit.jupiter.api.Assertions.assertEquals;

import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Scheduler;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.time.Duration;
import java.time.InstantSource;
import java.util.List;
import org.junit.jupiter.api.Test;

class HedgedRenewalTest {
    @Test
    void aRetryCloseToExpiryGetsTheNextSlotWhenAllAreTaken() throws Exception {
        var scheduler = new Scheduler(InstantSource.system());
        var all = new Cancellation();
        var ended = new IllegalStateException("the round has ended");
        try (var server = new ServerSocket(0, 1, InetAddress.getByName("127.0.0.1"))) {
            var urls = List.of("http://127.0.0.1:" + server.getLocalPort());
            var ttl = Duration.ofDays(1);
            var transport =
                    new Transport(urls, new Credentials.None(), new Tls(null, null, null, null), ttl, scheduler, all);
            var first = new Cancellation();
            transport.retrySlots().acquire(scheduler.now().plus(ttl), first, () -> {});
            for (int i = 0; i < 300; i++) {
                transport.usualSlots().acquire(scheduler.now().plus(ttl), all, () -> {});
                transport.retrySlots().acquire(scheduler.now().plus(ttl), all, () -> {});
            }

            // The retry waits a second for a usual slot, which must not put it behind a slightly later deadline.
            transport.renew(
                    Call.post("/renew"), ttl, new Urgency(Duration.ofSeconds(12), true), all, response -> response);
            transport.retrySlots().acquire(scheduler.now().plus(Duration.ofMillis(12_100)), all, () -> {});
            scheduler.after(Duration.ofMillis(1_100), () -> first.cancel(ended));

            server.setSoTimeout(60_000);
            try (var connection = server.accept()) {
                String expected = "POST /renew";
                assertEquals(expected, new String(connection.getInputStream().readNBytes(expected.length()), US_ASCII));
            }
        } finally {
            all.cancel(ended);
            scheduler.shutdown();
        }
    }
}
