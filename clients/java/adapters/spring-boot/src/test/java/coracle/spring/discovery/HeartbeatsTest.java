package coracle.spring.discovery;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;

import com.sun.net.httpserver.HttpServer;
import coracle.client.Config;
import coracle.client.Coracle;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.util.ArrayList;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;

/** Tests the pauses between attempts, with a server that denies the first seven. */
class HeartbeatsTest {
    private static final String DENIAL =
            "{\"status\":403,\"code\":\"permission_denied\",\"retry\":\"never\",\"effect\":\"none\"}";

    @Test
    void backsOffWhileListingIsDenied() throws Exception {
        var requests = new AtomicInteger();
        var server = HttpServer.create(new InetSocketAddress(InetAddress.getByName("127.0.0.1"), 0), 0);
        server.createContext("/v1/", exchange -> {
            boolean isDenied = requests.incrementAndGet() <= 7;
            exchange.getResponseHeaders()
                    .set("Content-Type", isDenied ? "application/problem+json" : "application/json");
            exchange.sendResponseHeaders(isDenied ? 403 : 200, 0);
            exchange.getResponseBody().write((isDenied ? DENIAL : "{\"items\":[],\"revision\":1}").getBytes(UTF_8));
            exchange.close();
        });
        server.start();
        var pauses = new SynchronousQueue<Long>();
        try (var coracle =
                new Coracle(new Config().url("127.0.0.1:" + server.getAddress().getPort()))) {
            var heartbeats = new Heartbeats(coracle, event -> {}, mayList -> {}, pauses::put);
            heartbeats.start();
            var seconds = new ArrayList<Long>();
            while (seconds.size() < 9) {
                seconds.add(pauses.take() / 1000);
            }
            heartbeats.stop();
            assertThat(seconds).containsExactly(0L, 30L, 60L, 120L, 240L, 480L, 600L, 600L, 0L);
        } finally {
            server.stop(0);
        }
    }
}
