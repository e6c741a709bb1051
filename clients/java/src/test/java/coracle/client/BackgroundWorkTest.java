package coracle.client;

import static coracle.client.Conditions.LONG;
import static coracle.client.Conditions.eventually;
import static coracle.client.Conditions.failure;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;

import coracle.client.errors.ProblemException;
import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.io.TempDir;

/** What ends streams, sessions and deliveries that are open. */
@ExtendWith(CoracleExtension.class)
class BackgroundWorkTest {
    /** The old cluster keeps running, and no renewal is due, so only the switch can end anything. */
    @Test
    void aSwitchEndsWhatIsOpenInTheOldCluster(TestServer old) throws Exception {
        try (var replacement = TestServer.start();
                var other = replacement.newClient();
                var relay = new Relay(old.url());
                var coracle = new Coracle(new Config().url(relay.url()))) {
            coracle.kv().put("k/old", "v");
            other.kv().put("k/new", "v");
            var mirror = coracle.kv().mirror("k/");
            var session = coracle.session(Duration.ofMinutes(10));
            var queue = coracle.queue("q").visibility(Duration.ofMinutes(10));
            queue.send("job");
            var job = queue.receive(1, LONG).get(0);

            relay.moveTo(replacement.url());
            coracle.kv().get("k/new");
            eventually("the session is lost", () -> session.validFor().isZero());
            eventually("the job is lost", () -> job.validFor().isZero());
            eventually("the mirror has moved", () -> mirror.get("k/new").isPresent());
            assertEquals(1, mirror.snapshot().size());
        }
    }

    @Test
    void aMirrorEndsWhenPermissionIsDenied(@TempDir Path folder) throws Exception {
        Path token = Files.writeString(folder.resolve("token"), "token");
        try (var server = TestServer.start();
                var relay = new Relay(server.url());
                var coracle = new Coracle(new Config().url(relay.url()).tokenFile(token))) {
            var mirror = coracle.kv().mirror("k/");
            var change = mirror.awaitChangeAsync(mirror.revision());
            relay.deny();
            stop(server);
            assertEquals(
                    403,
                    assertInstanceOf(ProblemException.class, failure(change)).status());
        }
    }

    /** Ends the open stream. The compiler rejects a direct call on a resource. */
    private static void stop(TestServer server) {
        server.close();
    }
}
