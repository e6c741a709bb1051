package coracle.client;

import static coracle.client.Conditions.LONG;
import static coracle.client.Conditions.eventually;
import static coracle.client.Conditions.result;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import coracle.client.generated.ErrorCode;
import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.logging.Filter;
import java.util.logging.Logger;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** A busy worker acknowledges and receives in one request. */
@ExtendWith(CoracleExtension.class)
class CombinedAcksTest {
    private static final String COMBINED = "POST .*/receive.*acks=.*";
    private static final String ACK = "POST .*/ack";

    private final Logger log = Logger.getLogger("coracle.client");
    private final Filter usualFilter = log.getFilter();
    private final List<String> warnings = new CopyOnWriteArrayList<>();
    private final Map<String, CompletableFuture<Void>> handlers = new ConcurrentHashMap<>();
    private final List<String> handled = new CopyOnWriteArrayList<>();
    private Relay relay;
    private Coracle coracle;
    private Queue direct;

    @BeforeEach
    void connect(TestServer server, Coracle client) throws Exception {
        relay = new Relay(server.url());
        coracle = relay.newClient();
        direct = client.queue("q");
        direct.configure(new Requests.QueueConfig().visibility(Duration.ofMinutes(10)));
        log.setFilter(record -> warnings.add(record.getMessage()));
    }

    @AfterEach
    void disconnect() {
        log.setFilter(usualFilter);
        handlers.values().forEach(handler -> handler.complete(null));
        coracle.close();
        relay.close();
    }

    @Test
    void aFinishedJobIsReplacedInOneRequest() throws Exception {
        work(2, "a", "b", "c", "d");
        finish("a");
        awaitHandler("c");

        assertEquals(1, relay.count(COMBINED));
        assertEquals(1, relay.count("POST .*/receive\\?max=1&.*acks=.*"));
        assertEquals(0, relay.count("(?=.*acks=).*(wait|keep)=.*"));
        assertEquals(0, relay.count(ACK));
        assertEquals(1, queue().ready());
    }

    @Test
    void aSubscriptionIsDrainedWithoutSeparateAcks(Coracle client) throws Exception {
        var subscription = client.topic("t").subscription("s");
        subscription.declare(new Requests.SubscriptionConfig());
        client.topic("t").publishAll(Stream.of("a", "b", "c").map(Message::of).toList());

        coracle.topic("t").subscription("s").work(1, job -> handled.add(job.text()));
        eventually("the worker waits again", () -> relay.count(".*/receive.*wait=.*") == 2);
        assertEquals(List.of("a", "b", "c"), handled);
        assertEquals(3, relay.count(COMBINED));
        assertEquals(0, relay.count(ACK));
        assertEquals(0, subscription.show().orElseThrow().inFlight());
    }

    @Test
    void anAckDoesNotWaitForAWaitingReceive() throws Exception {
        work(2, "a");
        eventually("the worker waits again", () -> relay.count(".*/receive.*wait=.*") == 2);
        finish("a");

        eventually("the job is acknowledged", () -> queue().length() == 0);
        assertEquals(0, relay.count(COMBINED));
        assertEquals(2, relay.count(".*/receive.*wait=.*"));
    }

    @Test
    void aStaleReceiptIsReported() throws Exception {
        work(1, "a", "b");
        direct.deleteMessage(direct.messages(MessageFilter.all()).get(0).id());
        finish("a");

        awaitHandler("b");
        eventually("a warning is logged", () -> hasWarning("its receipt is stale"));
        assertEquals(0, relay.count(ACK));
    }

    @Test
    void aLostResponseIsReplayed() throws Exception {
        work(1, "a", "b");
        relay.loseResponse(COMBINED);
        finish("a");

        awaitHandler("b");
        assertEquals(2, relay.count(COMBINED));
        assertEquals(1, queue().length());
        assertFalse(hasWarning("was not settled"));
    }

    @Test
    void anOverloadedReceiveIsNotRetried() throws Exception {
        work(1, "a", "b");
        relay.reject(COMBINED, 429, ErrorCode.OVERLOADED, "same_request");
        finish("a");

        awaitHandler("b");
        assertEquals(1, relay.count(COMBINED));
        assertEquals(1, queue().length());
    }

    @Test
    void aLastingRejectionKeepsAcksSeparate() throws Exception {
        work(1, "a", "b", "c");
        relay.reject(COMBINED, 400, ErrorCode.INVALID_ARGUMENT, "never");
        Stream.of("a", "b", "c").forEach(this::finish);

        eventually("all jobs are acknowledged", () -> queue().length() == 0);
        assertEquals(List.of("a", "b", "c"), handled);
        assertEquals(1, relay.count(COMBINED));
    }

    @Test
    void anAckWithoutAResultIsSentAgain() throws Exception {
        work(1, "a", "b");
        relay.rewrite(target -> target.replaceAll("&acks=[^&]*", ""));
        finish("a");

        eventually("the job is acknowledged", () -> queue().length() == 1);
        assertEquals(1, relay.count(ACK));
    }

    @Test
    void aShutdownFlushesAcksAndRequeuesNewJobs() throws Exception {
        Worker worker = work(2, "a", "b", "c");
        Relay.Hold combined = relay.hold(COMBINED);
        finish("a");
        result(combined.arrived());
        finish("b");

        var stopped = worker.stopAsync(LONG);
        eventually("the waiting ack arrives", () -> queue().length() == 2);
        assertFalse(stopped.isDone());
        combined.release();
        result(stopped);

        assertEquals(1, queue().length());
        assertEquals(1, direct.receive(1, LONG).get(0).deliveries());
        assertFalse(handled.contains("c"));
    }

    /** Starts a worker whose handlers run until {@link #finish}, and waits until it has received. */
    private Worker work(int concurrency, String... jobs) throws Exception {
        direct.sendAll(Stream.of(jobs).map(Message::of).toList());
        Worker worker = coracle.queue("q").async().work(concurrency, job -> {
            handled.add(job.text());
            return handler(job.text());
        });
        eventually("the handlers run", () -> handled.size() == Math.min(concurrency, jobs.length));
        return worker;
    }

    private CompletableFuture<Void> handler(String job) {
        return handlers.computeIfAbsent(job, key -> new CompletableFuture<>());
    }

    private void finish(String job) {
        handler(job).complete(null);
    }

    private void awaitHandler(String job) throws Exception {
        eventually("the handler of " + job + " runs", () -> handled.contains(job));
    }

    private Model.Queue queue() {
        return direct.show().orElseThrow();
    }

    private boolean hasWarning(String words) {
        return warnings.stream().anyMatch(warning -> warning.contains(words));
    }
}
