package coracle.client;

import static coracle.client.Conditions.failure;
import static coracle.client.Conditions.result;
import static java.nio.charset.StandardCharsets.US_ASCII;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import coracle.client.errors.Effect;
import coracle.client.errors.ProtocolException;
import coracle.client.errors.UnreachableException;
import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.SocketTimeoutException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.function.Supplier;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** The first endpoint is a broken proxy, and the second is a healthy node. */
@ExtendWith(CoracleExtension.class)
class FailoverTest {
    @Test
    void theCallAfterAWebPageUsesTheNextEndpoint(TestServer server) throws Exception {
        for (String status : List.of("200 OK", "404 Not Found", "500 Internal Server Error")) {
            try (var proxy = new ServerSocket(0, 1, InetAddress.getLoopbackAddress());
                    var coracle = client(proxy, server)) {
                var first = coracle.async().kv().get("k");
                respond(proxy, status);
                assertInstanceOf(ProtocolException.class, failure(first));
                var second = coracle.kv().get("k");
                assertEquals(Optional.empty(), second);
                // A request to the proxy would be waiting in its backlog.
                proxy.setSoTimeout(1);
                assertThrows(SocketTimeoutException.class, proxy::accept, status);
            }
        }
    }

    @Test
    void aProxysRetryAfterDoesNotDelayTheNextEndpoint(TestServer server) throws Exception {
        try (var proxy = new ServerSocket(0, 1, InetAddress.getLoopbackAddress());
                var coracle = client(proxy, server)) {
            var read = coracle.async().kv().get("k");
            respond(proxy, "503 Service Unavailable\r\nRetry-After: 120");
            assertEquals(Optional.empty(), result(read));
        }
    }

    @Test
    void aWriteThatTimesOutHasAnUnknownEffectOnlyIfItHadAConnection() throws Exception {
        var waiting = new ArrayList<Socket>();
        try (var mute = new ServerSocket(0, 1, InetAddress.getLoopbackAddress());
                var coracle = new Coracle(
                        new Config().url("127.0.0.1:" + mute.getLocalPort()).timeout(Duration.ofSeconds(2)))) {
            Supplier<Effect> effect = () -> assertThrows(
                            UnreachableException.class, () -> coracle.kv().put("k", "v"))
                    .effect();
            Conditions.eventually("a write is sent", () -> effect.get() == Effect.UNKNOWN);
            // Once the backlog is full, the kernel ignores new connections.
            assertThrows(SocketTimeoutException.class, () -> {
                while (true) {
                    waiting.add(new Socket());
                    waiting.get(waiting.size() - 1).connect(mute.getLocalSocketAddress(), 200);
                }
            });
            assertEquals(Effect.NONE, effect.get());
        } finally {
            for (Socket socket : waiting) {
                socket.close();
            }
        }
    }

    @Test
    void aRefusedConnectionIsNoticedWhileTheCommonPoolIsOccupied() throws Exception {
        // A socket that is bound but does not listen refuses connections, and keeps its port from other tests.
        try (var closed = new Socket()) {
            closed.bind(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0));
            var program = new ProcessBuilder(
                            Path.of(System.getProperty("java.home"), "bin", "java")
                                    .toString(),
                            "-Djava.util.concurrent.ForkJoinPool.common.parallelism=3",
                            "-Dhttp.proxyHost=127.0.0.1",
                            "-Dhttp.proxyPort=" + closed.getLocalPort(),
                            "-Dhttp.nonProxyHosts=",
                            "--class-path=" + System.getProperty("java.class.path"),
                            BusyCommonPool.class.getName(),
                            "127.0.0.1:" + closed.getLocalPort())
                    .redirectErrorStream(true)
                    .start();
            String output = new String(program.getInputStream().readAllBytes(), US_ASCII);
            for (String expected : List.of("no node at", "not sent", "the JVM's proxy")) {
                assertTrue(output.contains(expected), output);
            }
        }
    }

    private static Coracle client(ServerSocket proxy, TestServer server) {
        return new Coracle(new Config().url("127.0.0.1:" + proxy.getLocalPort() + "," + server.url()));
    }

    private static void respond(ServerSocket proxy, String head) throws IOException {
        try (var connection = proxy.accept()) {
            new BufferedReader(new InputStreamReader(connection.getInputStream(), US_ASCII))
                    .lines()
                    .anyMatch(String::isEmpty);
            String response = "HTTP/1.1 " + head
                    + "\r\nContent-Type: text/html\r\nContent-Length: 6\r\nConnection: close\r\n\r\n<html>";
            connection.getOutputStream().write(response.getBytes(US_ASCII));
        }
    }
}
