package coracle.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;

import coracle.client.generated.Requests;
import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

@ExtendWith(CoracleExtension.class)
class SettingsTest {
    @Test
    void aSettingStaysUntilItIsReset(Coracle coracle) {
        var queue = coracle.queue("q");
        queue.configure(new Requests.QueueConfig().maxBytes(1000));
        var kept = queue.configure(new Requests.QueueConfig().maxLength(7)).config();
        assertEquals(1000, kept.maxBytes());

        var reset = queue.resetConfig(List.of("max_bytes"), new Requests.QueueConfig())
                .config();
        assertNull(reset.maxBytes());
        assertEquals(7, reset.maxLength());
        assertNull(queue.resetConfig(List.of("all"), new Requests.QueueConfig())
                .config()
                .maxLength());
    }

    @Test
    void everyChangeAsksToMerge(TestServer server) throws Exception {
        var merges = new AtomicInteger();
        try (var relay = new Relay(server.url());
                var coracle = relay.newClient()) {
            relay.rewrite(target -> {
                if (target.contains("merge=true")) {
                    merges.incrementAndGet();
                }
                return target;
            });

            coracle.lock("a").configure(new Requests.LockConfig());
            coracle.queue("a").configure(new Requests.QueueConfig());
            coracle.service("a").configure(new Requests.ServiceConfig());
            coracle.topic("a").configure(new Requests.TopicConfig());
            coracle.topic("a").subscription("s").configure(new Requests.SubscriptionConfig());
            coracle.kv().setVersionPolicy("a/", 3);
        }
        assertEquals(6, merges.get());
    }
}
