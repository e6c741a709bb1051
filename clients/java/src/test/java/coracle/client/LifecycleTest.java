package coracle.client;

import static coracle.client.Conditions.LONG;
import static coracle.client.Conditions.eventually;
import static coracle.client.Conditions.failure;
import static coracle.client.Conditions.result;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import coracle.client.errors.ClaimLostException;
import coracle.client.errors.ClosedException;
import coracle.client.errors.Effect;
import coracle.client.generated.Model;
import coracle.client.internal.concurrent.Cancellation;
import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

@ExtendWith(CoracleExtension.class)
class LifecycleTest {
    @Test
    void closingLeavesNoThreadEvenAfterAFailover(TestServer server) throws Exception {
        Set<Thread> before = Thread.getAllStackTraces().keySet();
        try (var refusing = new Socket()) {
            refusing.bind(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0));
            var coracle = new Coracle(new Config()
                    .url("http://127.0.0.1:" + refusing.getLocalPort() + ","
                            + server.url().replace("127.0.0.1", "localhost")));
            var session = coracle.session(Duration.ofSeconds(30));
            session.lost();
            coracle.lock("a").acquire(Duration.ZERO);
            coracle.kv().mirror("");
            coracle.service("web").resolver();
            coracle.group("g").join("me");
            var worker = coracle.queue("q").work(1, job -> {});
            assertTrue(started(before).stream().anyMatch(name -> name.contains("Selector")));
            coracle.close();

            assertInstanceOf(ClosedException.class, failure(worker.joinAsync()));
            assertInstanceOf(ClosedException.class, failure(coracle.async().kv().get("k")));
            assertThrows(ClosedException.class, session::check);
            assertThrows(ClosedException.class, () -> coracle.kv().watch("k").next());
            eventually("all threads have ended", () -> started(before).isEmpty());
            // Garbage collection would also end the JDK's threads, so keep the client reachable until here.
            coracle.close();
        }
    }

    @Test
    void closingLeavesOtherHttpClientsRunning(TestServer server) throws Exception {
        var others = new ArrayList<HttpClient>(List.of(HttpClient.newHttpClient()));
        Set<Thread> before = Thread.getAllStackTraces().keySet();
        var coracle = server.newClient();
        coracle.kv().get("k");
        List<String> own = started(before);
        others.add(HttpClient.newHttpClient());
        coracle.close();
        eventually(
                "its selector thread has ended",
                () -> started(before).stream().noneMatch(name -> name.contains("Selector") && own.contains(name)));
        var request = HttpRequest.newBuilder(URI.create(server.url() + "/v1/kv"))
                .version(HttpClient.Version.HTTP_1_1)
                .build();
        for (HttpClient other : others) {
            assertEquals(
                    200,
                    result(other.sendAsync(request, HttpResponse.BodyHandlers.discarding()))
                            .statusCode());
        }
    }

    @Test
    void aFutureForSomethingThatHasEndedIsAlreadyDone(Coracle coracle) {
        var registration = coracle.service("web").linger(Duration.ZERO).register("127.0.0.1", 80);
        registration.close();
        assertTrue(registration.ended().isDone());
        Claim held = coracle.lock("a").acquire(Duration.ZERO);
        held.close();
        assertTrue(held.lost().isDone());
    }

    @Test
    void abandonedWaitsDoNotAccumulate() {
        var pending = new CompletableFuture<Void>();
        for (int count = 0; count < 100; count++) {
            var cancellation = new Cancellation();
            cancellation.waitFor(pending);
            cancellation.cancel(new CancellationException());
        }
        assertEquals(0, pending.getNumberOfDependents());
    }

    private static List<String> started(Set<Thread> before) {
        return Thread.getAllStackTraces().keySet().stream()
                .filter(thread -> !before.contains(thread))
                .map(Thread::getName)
                .filter(name -> name.startsWith("coracle-") || name.startsWith("HttpClient-"))
                .toList();
    }

    @Test
    void closingDuringAWriteReportsAnUnknownEffectAndClosesTheSocket() throws Exception {
        try (var silent = new ServerSocket(0, 1, InetAddress.getLoopbackAddress())) {
            var coracle = new Coracle(new Config().url("127.0.0.1:" + silent.getLocalPort()));
            var write = coracle.async().kv().put("k", "v");
            try (var connection = silent.accept()) {
                assertEquals('P', connection.getInputStream().read());
                coracle.close();
                assertEquals(
                        Effect.UNKNOWN,
                        assertInstanceOf(ClosedException.class, failure(write)).effect());
                connection.setSoTimeout((int) LONG.toMillis());
                connection.getInputStream().readAllBytes();
            }
        }
    }

    @Test
    void callbacksMayBlockAndCallTheClient(Coracle coracle) throws Exception {
        Claim held = coracle.lock("a").acquire(Duration.ZERO);
        var nested = coracle.async().lock("a").acquire(LONG).thenApply(claim -> {
            try (claim) {
                return coracle.counter("c").add(1, claim.fence()).value();
            }
        });
        held.close();
        assertEquals(1, result(nested));
    }

    @Test
    void aClosedWatchEndsItsLoopQuietly(Coracle coracle) {
        var watch = coracle.kv().watch("k");
        var updates = new ArrayList<Update<Model.Entry>>();
        for (var update : watch) {
            updates.add(update);
            watch.close();
        }
        assertEquals(1, updates.size());
    }

    @Test
    void aClockJumpForwardLosesTheClaimWithoutARequest(TestServer server) throws Exception {
        var offset = new AtomicLong();
        try (var coracle = new Coracle(withOffset(server, offset))) {
            Claim held = coracle.lock("a").ttl(Duration.ofHours(1)).acquire(Duration.ZERO);
            var lost = held.lost();
            // This is how a suspended machine looks when it resumes: only the wall clock has advanced.
            offset.set(Duration.ofHours(2).toMillis());
            result(lost);
            offset.set(0);
            assertThrows(ClaimLostException.class, held::check);
            assertThrows(ClaimLostException.class, held::close);
        }
    }

    @Test
    void aClockJumpBackwardDoesNotExtendTheValidity(TestServer server) {
        var offset = new AtomicLong();
        try (var coracle = new Coracle(withOffset(server, offset));
                var held = coracle.lock("a").ttl(Duration.ofMinutes(5)).acquire(Duration.ZERO)) {
            offset.set(-Duration.ofHours(2).toMillis());
            assertTrue(held.validFor().compareTo(Duration.ofMinutes(5)) <= 0);
            held.check();
        }
    }

    private static Config withOffset(TestServer server, AtomicLong millis) {
        return new Config().url(server.url()).wallClock(() -> Instant.now().plusMillis(millis.get()));
    }

    @Test
    void theTestServerStopsWhenItsParentIsKilled() throws Exception {
        Process parent = new ProcessBuilder(
                        ProcessHandle.current().info().command().orElseThrow(),
                        "-XX:TieredStopAtLevel=1",
                        "-cp",
                        System.getProperty("java.class.path"),
                        Parent.class.getName())
                .redirectError(ProcessBuilder.Redirect.INHERIT)
                .start();
        try {
            URI node = URI.create(parent.inputReader().readLine());
            assertTrue(listens(node));
            parent.destroyForcibly();
            eventually("the node has stopped", () -> !listens(node));
        } finally {
            parent.destroyForcibly();
        }
    }

    private static boolean listens(URI node) {
        try (var socket = new Socket(node.getHost(), node.getPort())) {
            return socket.isConnected();
        } catch (IOException refused) {
            return false;
        }
    }

    static final class Parent {
        private Parent() {}

        public static void main(String[] arguments) throws IOException {
            System.out.println(TestServer.start().url());
            System.in.readAllBytes();
        }
    }
}
