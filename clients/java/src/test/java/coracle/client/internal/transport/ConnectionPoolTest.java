package coracle.client.internal.transport;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import coracle.client.errors.Effect;
import coracle.client.internal.concurrent.Scheduler;
import java.io.DataInputStream;
import java.net.ConnectException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.http.HttpResponse.BodyHandlers;
import java.time.InstantSource;
import java.util.List;
import javax.net.ssl.SSLContext;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

/** Checks what the client assumes about the JDK's {@code HttpClient}. */
class ConnectionPoolTest {
    private static final int TIMEOUT_MILLIS = (int) SECONDS.toMillis(60);

    private final Scheduler scheduler = new Scheduler(InstantSource.system());
    private final Call write = Call.post("/v1/counters/c");
    private final SendGate gate = new SendGate();

    @AfterEach
    void stop() {
        scheduler.shutdown();
    }

    /** With {@code jdk.httpclient.enableAllMethodRetry}, which a JDK's net.properties can set, it repeats writes. */
    @Test
    void aConnectErrorAfterSendingLeavesTheEffectUnknown() throws Exception {
        String endpoint = "http://a.coracle.test";
        try (var connection = send("http", endpoint)) {
            assertEquals('P', connection.getInputStream().read());
            var failure = AttemptFailure.ofNetwork(write, endpoint, new ConnectException(), gate);
            assertEquals(Effect.UNKNOWN, failure.effect());
        }
    }

    @Test
    void aClosedGateLetsNoByteOut() throws Exception {
        assertTrue(gate.close());
        try (var connection = send("http", "http://a.coracle.test")) {
            assertEquals(-1, connection.getInputStream().read());
        }
    }

    @Test
    void aFurtherAddressGetsTheHostNameForSni() throws Exception {
        assertTrue(clientHello("https://a.coracle.test:1", "https://a.coracle.test:2")
                .contains("a.coracle.test"));
    }

    /** The JDK would accept a certificate for the SNI name. */
    @Test
    void anAddressDoesNotGetTheNameOfAnotherUrl() throws Exception {
        assertFalse(clientHello("https://a.coracle.test", "https://127.0.0.1").contains("coracle.test"));
    }

    private String clientHello(String... endpoints) throws Exception {
        try (var connection = send("https", endpoints)) {
            var record = new DataInputStream(connection.getInputStream());
            record.skipNBytes(3); // The type and the version.
            return new String(record.readNBytes(record.readUnsignedShort()), ISO_8859_1);
        }
    }

    /** Sends a write to a local address instead of the first endpoint, and returns the server's end. */
    private Socket send(String scheme, String... endpoints) throws Exception {
        try (var server = new ServerSocket(0, 1, InetAddress.ofLiteral("127.0.0.1"))) {
            String url = scheme + "://127.0.0.1:" + server.getLocalPort();
            var request = write.toRequest(endpoints[0], url, null, ClusterId.UNKNOWN, gate);
            var addresses = new Addresses(scheduler, List.of(endpoints));
            var pool = new ConnectionPool(scheduler, SSLContext.getDefault(), addresses);
            pool.acquire();
            pool.retire();
            pool.send(request, BodyHandlers.discarding()).whenComplete((_, _) -> pool.release());

            server.setSoTimeout(TIMEOUT_MILLIS);
            Socket connection = server.accept();
            connection.setSoTimeout(TIMEOUT_MILLIS);
            return connection;
        }
    }
}
