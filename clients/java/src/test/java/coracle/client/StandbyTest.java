package coracle.client;

import static coracle.client.Conditions.LONG;
import static coracle.client.Conditions.result;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import coracle.client.errors.ProblemException;
import coracle.client.generated.ErrorCode;
import coracle.client.generated.Requests;
import coracle.client.testing.CoracleExtension;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.logging.Logger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** A worker that waits for its turn on an exclusive subscription. */
@ExtendWith(CoracleExtension.class)
class StandbyTest {
    @Test
    void aStandbyWorkerWaitsWithoutWarningsAndTakesOver(Coracle coracle) throws Exception {
        var subscription = coracle.topic("standby").subscription("s");
        subscription.configure(new Requests.SubscriptionConfig().mode("exclusive"));
        coracle.topic("standby").publish("first");
        var active = coracle.session(LONG);
        subscription.session(active).receive(1, LONG).get(0).ack();

        var logged = new CopyOnWriteArrayList<String>();
        var logger = Logger.getLogger("coracle.client");
        logger.setFilter(entry -> !entry.getMessage().contains("/topics/standby/") || logged.add(entry.getMessage()));
        var received = new CompletableFuture<String>();
        var standby = subscription.session(coracle.session(LONG));
        Worker worker = standby.work(1, job -> received.complete(job.text()));
        try {
            // These two waits outlast the worker's first.
            for (Duration wait : List.of(Duration.ofSeconds(2), Receiver.WAIT_STEP)) {
                var busy = assertThrows(ProblemException.class, () -> standby.receive(1, wait));
                assertEquals(ErrorCode.SUBSCRIPTION_BUSY, busy.code());
            }
            active.close();
            coracle.topic("standby").publish("second");
            assertEquals("second", result(received));
            assertEquals(List.of(), logged);
        } finally {
            worker.close();
            logger.setFilter(null);
        }
    }
}
