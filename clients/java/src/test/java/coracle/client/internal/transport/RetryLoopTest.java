package coracle.client.internal.transport;

import static java.nio.charset.StandardCharsets.US_ASCII;
import static org.junit.jupiter.api.Assertions.assertEquals;

import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Scheduler;
import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.time.Duration;
import java.time.InstantSource;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

@ExtendWith(CoracleExtension.class)
class RetryLoopTest {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    @Test
    void aCallTriesTheEndpointThatOtherCallsHaveLeft(TestServer server) throws Exception {
        var scheduler = new Scheduler(InstantSource.system());
        try (var bad = new ServerSocket(0, 10, InetAddress.getLoopbackAddress())) {
            scheduler.execute(() -> rejectHandshakes(bad));
            var urls = List.of("https://127.0.0.1:" + bad.getLocalPort(), server.url());
            var tls = new Tls(null, null, null, null);
            var transport = new Transport(urls, new Credentials.None(), tls, TIMEOUT, scheduler, new Cancellation());
            var attempts = new AtomicInteger();

            var response = transport.send(Call.get("/livez"), TIMEOUT, new Cancellation(), (alone, left) -> {
                // Other calls leave the usable endpoint while this one pauses, for a whole cycle.
                Routes.Route route = transport.routes().current();
                if (attempts.incrementAndGet() <= 4 && route.endpoint().equals(server.url())) {
                    transport.routes().failOver(route);
                }
                return alone.get();
            });

            assertEquals(
                    200,
                    response.whenComplete((value, error) -> transport.close())
                            .get()
                            .status());
        } finally {
            scheduler.shutdown();
        }
    }

    private static void rejectHandshakes(ServerSocket listener) {
        while (!listener.isClosed()) {
            try (var connection = listener.accept()) {
                connection.getOutputStream().write("HTTP/1.1 400 Bad Request\r\n\r\n".getBytes(US_ASCII));
                connection.getInputStream().readAllBytes();
            } catch (IOException closed) {
                // The client has reset the connection, or the test has ended.
            }
        }
    }
}
