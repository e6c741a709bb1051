package coracle.client;

import static coracle.client.Conditions.LONG;
import static coracle.client.Conditions.eventually;
import static coracle.client.Conditions.result;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import coracle.client.errors.ClaimLostException;
import coracle.client.errors.InvalidException;
import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.logging.Logger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** Nothing that the application's threads do delays a renewal or the report of a loss. */
@ExtendWith(CoracleExtension.class)
class ApplicationThreadsTest {
    @Test
    void virtualThreadsWithoutACarrierHoldUpNoOtherThread(TestServer server) throws Exception {
        var program = new ProcessBuilder(
                        Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                        "-Djdk.virtualThreadScheduler.parallelism=" + BusyCarriers.CARRIERS,
                        "--class-path=" + System.getProperty("java.class.path"),
                        BusyCarriers.class.getName(),
                        server.url())
                .redirectErrorStream(true)
                .start();
        String output = new String(program.getInputStream().readAllBytes(), UTF_8);
        assertTrue(output.contains("no call has waited for a carrier"), output);
    }

    @Test
    void aVirtualThreadKeepsItsTraceAndItsErrors(TestServer server) throws Exception {
        String trace = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
        var current = new ThreadLocal<String>();
        try (var coracle = new Coracle(new Config().url(server.url()).traceparent(current::get))) {
            result(CompletableFuture.runAsync(
                    () -> {
                        current.set(trace);
                        coracle.queue("q").send("job");
                        var job = coracle.queue("q").receive(1, LONG).getFirst();
                        assertEquals(Optional.of(trace), job.traceparent());
                        assertThrows(InvalidException.class, () -> job.postpone(Duration.ofSeconds(-1)));
                        job.ack();
                    },
                    Thread::startVirtualThread));
        }
    }

    @Test
    void aBlockedLogHandlerDoesNotDelayTheReportOfALoss(TestServer server) throws Exception {
        var log = Logger.getLogger("coracle.client");
        var usualFilter = log.getFilter();
        var reported = new CompletableFuture<Boolean>();
        log.setFilter(record -> !record.getMessage().contains("TTL of 2500ms") || reported.join());

        try (var relay = new Relay(server.url());
                var coracle = relay.newClient()) {
            relay.reject(".*/renew.*", 503, "no_leader", "other_node");
            var lock = coracle.lock("a").ttl(Duration.ofMillis(2500));
            result(CompletableFuture.runAsync(
                    () -> assertThrows(
                            ClaimLostException.class, () -> lock.run(LONG, held -> new CountDownLatch(1).await())),
                    Thread::startVirtualThread));
            reported.complete(true);
        } finally {
            reported.complete(true);
            log.setFilter(usualFilter);
        }
    }

    @Test
    void theMonitorOfARegistrationIsTheApplicationsOwn(TestServer server) throws Exception {
        try (var relay = new Relay(server.url());
                var coracle = relay.newClient()) {
            var registration = coracle.service("web").ttl(Duration.ofSeconds(3)).register("h", 1);
            synchronized (registration) {
                eventually("it is renewed twice", () -> relay.count(".*/renew.*") >= 2);
            }
        }
    }
}
