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
import java.net.URI;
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
    private Routes routes;

    @AfterEach
    void stop() {
        routes.close();
        scheduler.shutdown();
    }

    /** With {@code jdk.httpclient.enableAllMethodRetry}, which a JDK's net.properties can set, it repeats writes. */
    @Test
    void aConnectErrorAfterSendingLeavesTheEffectUnknown() throws Exception {
        String endpoint = "http://a.coracle.test";
        useEndpoints(endpoint);
        try (var connection = send(routes.lease(false))) {
            assertEquals('P', connection.getInputStream().read());
            var failure = AttemptFailure.ofNetwork(write, endpoint, new ConnectException(), gate);
            assertEquals(Effect.UNKNOWN, failure.effect());
        }
    }

    @Test
    void aClosedGateLetsNoByteOut() throws Exception {
        assertTrue(gate.close());
        useEndpoints("http://a.coracle.test");
        try (var connection = send(routes.lease(false))) {
            assertEquals(-1, connection.getInputStream().read());
        }
    }

    @Test
    void aFurtherAddressGetsTheHostNameOfItsUrlForSni() throws Exception {
        useEndpoints("https://a.coracle.test", "https://b.coracle.test.", "https://coracle-node");
        for (String name : List.of("a.coracle.test", "b.coracle.test", "coracle-node")) {
            assertTrue(clientHello(routes.lease(false)).contains(name), name);
            routes.failOver(routes.current());
        }
    }

    @Test
    void aProbeOfAnotherUrlGetsThatHostNameForSni() throws Exception {
        useEndpoints("https://a.coracle.test", "https://b.coracle.test");
        var suspect = routes.lease(false);
        suspect.pool().release();
        assertTrue(clientHello(routes.leaseAlternative(suspect, 1)).contains("b.coracle.test"));
    }

    /** The JDK would accept a certificate for the SNI name. */
    @Test
    void anAddressDoesNotGetTheNameOfAnotherUrl() throws Exception {
        useEndpoints("https://a.coracle.test", "https://127.0.0.1");
        assertTrue(clientHello(routes.lease(false)).contains("a.coracle.test"));
        routes.failOver(routes.current());
        assertFalse(clientHello(routes.lease(false)).contains("coracle.test"));
    }

    private void useEndpoints(String... endpoints) throws Exception {
        var tls = SSLContext.getDefault();
        routes = new Routes(
                scheduler,
                List.of(endpoints),
                endpoint -> new ConnectionPool(scheduler, tls, endpoint),
                () -> new Liveness(scheduler, new ProbeInterval(), false, null));
    }

    private String clientHello(Routes.Lease lease) throws Exception {
        try (var connection = send(lease)) {
            var record = new DataInputStream(connection.getInputStream());
            record.skipNBytes(3); // The type and the version.
            return new String(record.readNBytes(record.readUnsignedShort()), ISO_8859_1);
        }
    }

    /** Sends a write to a local address instead of the lease's endpoint, and returns the server's end. */
    private Socket send(Routes.Lease lease) throws Exception {
        try (var server = new ServerSocket(0, 1, InetAddress.ofLiteral("127.0.0.1"))) {
            String endpoint = lease.route().endpoint();
            String url = URI.create(endpoint).getScheme() + "://127.0.0.1:" + server.getLocalPort();
            var request = write.toRequest(endpoint, url, null, ClusterId.UNKNOWN, gate);
            var pool = lease.pool();
            pool.send(request, BodyHandlers.discarding()).whenComplete((_, _) -> pool.release());

            server.setSoTimeout(TIMEOUT_MILLIS);
            Socket connection = server.accept();
            connection.setSoTimeout(TIMEOUT_MILLIS);
            return connection;
        }
    }
}
