package coracle.client;

import static coracle.client.Conditions.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import coracle.client.generated.Model;
import coracle.client.generated.Query;
import coracle.client.generated.Requests;
import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.IntFunction;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

@ExtendWith(CoracleExtension.class)
class LocalCopyTest {
    @Test
    void aResolverDownloadsOnlyTheChange(TestServer server, Coracle owner) throws Exception {
        for (int port = 1; port <= 50; port++) {
            owner.service("web").register("h", port);
        }
        try (var relay = new Relay(server.url());
                var coracle = relay.newClient();
                var resolver = coracle.service("web").resolver()) {
            long before = relay.responseBytes();
            owner.service("web").register("h", 51);
            eventually(
                    "the resolver has the instance", () -> resolver.instances().size() == 51);
            long bytes = relay.responseBytes() - before;
            assertTrue(bytes < 1000, bytes + " bytes");
        }
    }

    @Test
    void aResolverKnowsWhetherItsServiceIsDegraded(Coracle coracle) throws Exception {
        var web = coracle.service("web");
        web.configure(new Requests.ServiceConfig().protect(0.6));
        var registration = web.register("h", 1);
        var resolver = web.resolver();
        assertFalse(resolver.isDegraded());
        registration.setStatus(Registration.Status.CRITICAL, "down");
        eventually("the service is degraded", resolver::isDegraded);
        assertEquals(1, resolver.instances().size());
        registration.setStatus(Registration.Status.PASSING, "up");
        eventually("the service has recovered", () -> !resolver.isDegraded());
    }

    @Test
    void aChangeDoesNotRestartTheRotation() {
        var picker = new Picker(null);
        picker.put(instance("a", 1));
        picker.put(instance("b", 3));
        picker.put(instance("c", 0));
        var picks = new ArrayList<String>();
        for (int round = 0; round < 400; round++) {
            picker.put(instance("a", 1));
            picker.put(instance("passing-by", 1));
            picker.remove("passing-by");
            picks.add(picker.pick().orElseThrow().id());
        }
        assertEquals(100, Collections.frequency(picks, "a"));
        assertEquals(300, Collections.frequency(picks, "b"));
    }

    @Test
    void firstPicksFollowTheWeights() {
        var instances = List.of(instance("a", 1), instance("b", 3));
        var plain = new ArrayList<String>();
        var filtered = new ArrayList<String>();
        for (int program = 0; program < 8000; program++) {
            var picker = new Picker(null);
            instances.forEach(picker::put);
            plain.add(picker.pick().orElseThrow().id());
            filtered.add(picker.pickAmong(instances).orElseThrow().id());
        }

        assertEquals(2000, Collections.frequency(plain, "a"), 250.0);
        assertEquals(2000, Collections.frequency(filtered, "a"), 250.0);
    }

    @Test
    void aFilteredPickDoesNotScanALargeService(Coracle coracle) {
        for (int port = 0; port < 200; port++) {
            var instance = new Requests.Registration().address("h").port(port + 1);
            coracle.api().servicesInstancesPut("web", "i" + (1000 + port), instance, new Query().permanent(true));
        }
        var resolver = coracle.service("web").resolver();
        var tests = new AtomicInteger();
        IntFunction<String> pickInHalf = half -> resolver.pick(instance -> {
                    tests.incrementAndGet();
                    return instance.id().startsWith("i1" + half);
                })
                .orElseThrow()
                .id();
        var picked = new HashSet<String>();
        for (int round = 0; round < 100; round++) {
            assertTrue(picked.add(pickInHalf.apply(0)), "each match has one turn per round");
        }
        assertTrue(tests.get() <= 200, tests + " instances were tested");

        picked.clear();
        for (int round = 0; round < 10_000; round++) {
            picked.add(pickInHalf.apply(round % 2));
        }
        assertEquals(200, picked.size(), "filters that alternate reach all instances");
        assertEquals(
                "i1007",
                resolver.pick(it -> it.id().equals("i1007")).orElseThrow().id());
        assertTrue(resolver.pick(it -> false).isEmpty());
    }

    @Test
    void aMirrorLoadsALargeSnapshotThroughABufferingProxy(TestServer server, Coracle writer) throws Exception {
        for (int index = 0; index < 4; index++) {
            writer.kv().put("k/" + index, "x".repeat(900_000));
        }
        try (var relay = new Relay(server.url());
                var coracle = relay.newClient()) {
            relay.buffer();
            var mirror = coracle.kv().mirror("k/");
            assertTrue(relay.count("GET .*limit=4.*") > 0, "the snapshot needs more than two frames");
            writer.kv().put("k/next", "x");
            eventually("the mirror has all keys", () -> mirror.snapshot().size() == 5);
        }
    }

    @Test
    void aMirrorReportsANewClusterWithTheSameRevision() throws Exception {
        try (var first = TestServer.start();
                var second = TestServer.start();
                var writer = second.newClient();
                var relay = new Relay(first.url());
                var coracle = relay.newClient()) {
            coracle.kv().put("k/old", "x");
            writer.kv().put("k/new", "x");
            var mirror = coracle.kv().mirror("k/");
            var unattended = coracle.kv().mirror("k/");
            long seen = mirror.revision();
            var change = mirror.awaitChangeAsync(seen);

            relay.moveTo(second.url());
            coracle.kv().get("k/new");
            eventually("the waiter learns of the new keys", change::isDone);
            assertEquals(seen, change.get());

            eventually(
                    "the other mirror has them", () -> unattended.get("k/new").isPresent());
            eventually("a late waiter learns of them", unattended.awaitChangeAsync(seen)::isDone);
            assertFalse(unattended.awaitChangeAsync(seen).isDone());
        }
    }

    @Test
    void aLateWaiterLearnsOfANewClusterAtARevisionThatTheOldOneHadPassed() throws Exception {
        try (var first = TestServer.start();
                var second = TestServer.start();
                var writer = second.newClient();
                var relay = new Relay(first.url());
                var coracle = relay.newClient()) {
            coracle.kv().put("k/old", "x");
            writer.kv().put("k/new", "x");
            var mirror = coracle.kv().mirror("k/");
            long seen = mirror.revision();
            coracle.kv().put("k/old", "y");
            eventually("the mirror has the change", () -> mirror.revision() > seen);

            relay.moveTo(second.url());
            coracle.kv().get("k/new");
            eventually("the mirror has the new keys", () -> mirror.get("k/new").isPresent());
            assertEquals(seen, mirror.revision());

            eventually("a late waiter learns of them", mirror.awaitChangeAsync(seen)::isDone);
            assertFalse(mirror.awaitChangeAsync(seen).isDone());
        }
    }

    private static Model.Instance instance(String id, long weight) {
        return Model.Instance.fromJson(Map.of(
                "id",
                id,
                "weight",
                weight,
                "address",
                "h",
                "generation",
                1L,
                "liveness",
                "permanent",
                "registered",
                "2030-01-01T00:00:00Z",
                "status",
                "passing"));
    }
}
