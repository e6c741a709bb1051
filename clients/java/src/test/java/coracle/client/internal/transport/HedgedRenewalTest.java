package coracle.client.internal.transport;

import static java.nio.charset.StandardCharsets.US_ASCII;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Scheduler;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.SocketTimeoutException;
import java.time.Duration;
import java.time.InstantSource;
import java.util.List;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

class HedgedRenewalTest {
    private static final Duration TTL = Duration.ofDays(1);
    private static final RuntimeException ENDED = new IllegalStateException("the round has ended");

    private final Scheduler scheduler = new Scheduler(InstantSource.system());
    private final Cancellation all = new Cancellation();
    private final ServerSocket server = new ServerSocket(0, 16, InetAddress.getByName("127.0.0.1"));

    HedgedRenewalTest() throws IOException {
        server.setSoTimeout(60_000);
    }

    @AfterEach
    void close() throws IOException {
        all.cancel(ENDED);
        scheduler.shutdown();
        server.close();
    }

    @Test
    void aRetryCloseToExpiryGetsTheNextSlotWhenAllAreTaken() throws Exception {
        var transport = connect("http");
        var first = new Cancellation();
        transport.peakSlots(TTL).acquire(scheduler.now().plus(TTL), first, () -> {});
        takeAll(transport.usualSlots);
        takeAll(transport.peakSlots(TTL));

        // The retry waits a second for a usual slot, which must not put it behind a slightly later deadline.
        renew(transport, "/renew", new Urgency(Duration.ofSeconds(12), true));
        transport.peakSlots(TTL).acquire(scheduler.now().plus(Duration.ofMillis(12_100)), all, () -> {});
        scheduler.after(Duration.ofMillis(1_100), () -> first.cancel(ENDED));

        assertFirstRequest("POST /renew");
    }

    @Test
    void aRenewalWaitsForAPeakSlotUntilItIsLateAndARetryUntilItHasOne() throws Exception {
        var transport = connect("http");
        takeAll(transport.peakSlots(TTL));

        renew(transport, "/early", new Urgency(TTL, false));
        renew(transport, "/retry", new Urgency(Duration.ZERO, true));
        renew(transport, "/late", new Urgency(Duration.ofSeconds(3), false));

        assertFirstRequest("POST /late");
    }

    @Test
    void aRetryDoesNotWaitForRenewalsOfALongerTtl() throws Exception {
        var transport = connect("http");
        takeAll(transport.peakSlots(TTL.multipliedBy(2)));

        renew(transport, "/retry", new Urgency(TTL, true));

        assertFirstRequest("POST /retry");
    }

    @Test
    void aSlowTlsHandshakeIsNotCanceled() throws Exception {
        renew(connect("https"), "/renew", new Urgency(TTL, false));

        try (var connection = server.accept()) {
            connection.setSoTimeout(3_500);
            assertThrows(SocketTimeoutException.class, connection.getInputStream()::readAllBytes);
        }
    }

    private Transport connect(String scheme) {
        var urls = List.of(scheme + "://127.0.0.1:" + server.getLocalPort());
        return new Transport(urls, new Credentials.None(), new Tls(null, null, null, null), TTL, scheduler, all);
    }

    private void takeAll(RenewalSlots slots) {
        for (int i = 0; i < 300; i++) {
            slots.acquire(scheduler.now().plus(TTL), all, () -> {});
        }
    }

    private void renew(Transport transport, String path, Urgency urgency) {
        transport.renew(Call.post(path), TTL, urgency, all, response -> response);
    }

    private void assertFirstRequest(String expected) throws IOException {
        try (var connection = server.accept()) {
            assertEquals(expected, new String(connection.getInputStream().readNBytes(expected.length()), US_ASCII));
        }
    }
}
