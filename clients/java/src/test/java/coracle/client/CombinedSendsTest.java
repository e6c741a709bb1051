package coracle.client;

import static coracle.client.Conditions.eventually;
import static coracle.client.Conditions.failure;
import static coracle.client.Conditions.result;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNotSame;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import coracle.client.errors.ClosedException;
import coracle.client.errors.Effect;
import coracle.client.errors.InterruptedCallException;
import coracle.client.errors.ProblemException;
import coracle.client.errors.UnreachableException;
import coracle.client.generated.ErrorCode;
import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** Sends and publishes that start while another is in flight. */
@ExtendWith(CoracleExtension.class)
class CombinedSendsTest {
    private static final String SINGLE = "POST .*/messages";
    private static final String BATCH = "POST .*/messages\\?batch=true";

    private Relay relay;
    private Coracle coracle;
    private Queue direct;
    private Queue.Async queue;

    @BeforeEach
    void connect(TestServer server, Coracle client) throws Exception {
        relay = new Relay(server.url());
        coracle = relay.newClient();
        direct = client.queue("q");
        queue = coracle.queue("q").async();
    }

    @AfterEach
    void disconnect() {
        coracle.close();
        relay.close();
    }

    @Test
    void sendsShareARequestAndHaveTheirOwnResults() throws Exception {
        var messages = List.of(
                Message.of("text").header("trace", "7").group("g"),
                Message.of(Value.of(new byte[] {-1, 0})).dedupId("once"),
                Message.of("duplicate").dedupId("once"),
                Message.of(Value.json("{ \"a\": 1.0 }")),
                Message.of(Value.of(new byte[] {-1}, Value.TEXT)),
                Message.of(Value.of(new byte[0], "image/svg+xml; x=1")));
        Relay.Hold first = occupyLane();
        // Each call has a handle of its own.
        var sends = messages.stream()
                .map(message -> coracle.queue("q").async().send(message))
                .toList();
        first.release();

        assertTrue(result(sends.get(2)).duplicate());
        assertEquals(result(sends.get(1)).id(), result(sends.get(2)).id());
        assertEquals(1, relay.count(SINGLE));
        assertEquals(1, relay.count(BATCH));
        assertEquals(Map.of("trace", "7"), stored(sends.get(0)).headers());
        assertEquals("g", stored(sends.get(0)).group());
        assertEquals(Value.of(new byte[] {-1, 0}), stored(sends.get(1)).value());
        assertEquals(Value.json("{ \"a\": 1.0 }"), stored(sends.get(3)).value());
        assertEquals(Value.of(new byte[] {-1}, Value.TEXT), stored(sends.get(4)).value());
        assertEquals(
                Value.of(new byte[0], "image/svg+xml; x=1"),
                stored(sends.get(5)).value());
    }

    @Test
    void publishesHaveTheirOwnSequenceNumbers() throws Exception {
        var topic = coracle.topic("t").async();
        Relay.Hold first = relay.hold(SINGLE);
        var publishes = Stream.of("a", "b", "c", "d").map(topic::publish).toList();
        first.release();

        for (int index = 0; index < publishes.size(); index++) {
            assertEquals(index + 1, result(publishes.get(index)).seq());
            assertNull(result(publishes.get(index)).firstSeq());
        }
        assertEquals(1, relay.count(BATCH));
    }

    @Test
    void aBatchIsLimitedInItemsAndBytes() throws Exception {
        Relay.Hold first = occupyLane();
        var small = IntStream.range(0, 102).mapToObj(index -> queue.send("x")).toList();
        first.release();
        result(small.get(101));
        assertEquals(2, relay.count(BATCH));

        Relay.Hold second = occupyLane();
        Message message = Message.of(Value.of(new byte[30_000]));
        var large = IntStream.range(0, 8).mapToObj(index -> queue.send(message)).toList();
        second.release();
        result(large.get(7));
        assertEquals(4, relay.count(BATCH));
    }

    @Test
    void callsThatABatchCannotExpressTravelAlone() throws Exception {
        var traced = coracle.withTraceparent("00-" + "1".repeat(32) + "-" + "2".repeat(16) + "-01");
        occupyLane();
        for (int round = 0; round < 2; round++) {
            queue.send(Message.of("x").dedupId("id"), WriteOption.replace());
            queue.send(Message.of("x").ttl(Duration.ofHours(1)));
            queue.send(Message.of(Value.of(new byte[40_000])));
            queue.send(Message.of(Value.of(new byte[1], "application/x-www-form-urlencoded")));
            queue.send(Message.of(Value.of(new byte[1], "")));
            queue.send(Message.of(Value.of(new byte[1], "no media type")));
            traced.queue("q").async().send("x");
        }

        eventually("all calls have left", () -> relay.count("POST .*") == 15 || relay.count(BATCH) > 0);
        assertEquals(0, relay.count(BATCH));
    }

    @Test
    void aRejectedBatchIsRepeatedInOrder() throws Exception {
        direct.configure(new Requests.QueueConfig().maxLength(4L));
        Relay.Hold first = occupyLane();
        var invalid = queue.send(Message.of("invalid").priority(3));
        var sends = Stream.of("a", "b", "c", "d").map(queue::send).toList();
        first.release();

        assertEquals(ErrorCode.QUEUE_KIND_MISMATCH, problem(invalid).code());
        assertEquals(ErrorCode.QUEUE_FULL, problem(sends.get(3)).code());
        assertEquals(List.of("first", "a", "b", "c"), texts());
    }

    @Test
    void aBatchWhoseResponseIsLostIsStoredOnce() throws Exception {
        Relay.Hold first = occupyLane();
        relay.loseResponse(BATCH);
        var sends = Stream.of("a", "b").map(queue::send).toList();
        first.release();

        assertEquals("b", stored(sends.get(1)).value().text());
        assertEquals(2, relay.count(BATCH));
        assertEquals(List.of("first", "a", "b"), texts());
    }

    @Test
    void aBatchThatMayHaveBeenStoredIsNeverSplit() throws Exception {
        Relay.Hold first = occupyLane();
        Relay.Hold batch = relay.hold(BATCH);
        relay.loseResponse(BATCH);
        var sends = Stream.of("a", "b").map(queue::send).toList();
        first.release();
        result(batch.arrived());
        relay.reject(BATCH, 409, ErrorCode.QUEUE_FULL, "after_change");
        batch.release();

        assertEquals(ErrorCode.QUEUE_FULL, problem(sends.get(0)).code());
        assertNotSame(problem(sends.get(0)), problem(sends.get(1)));
        assertEquals(List.of("first", "a", "b"), texts());
    }

    @Test
    void anInterruptBeforeDepartureHasNoEffect() throws Exception {
        Relay.Hold first = occupyLane();
        var effect = new CompletableFuture<Effect>();
        startBlockingSend("cancelled", effect).interrupt();
        assertEquals(Effect.NONE, result(effect));

        var later = queue.send("later");
        first.release();
        result(later);
        assertEquals(List.of("first", "later"), texts());
    }

    @Test
    void anInterruptAfterDepartureSparesTheOtherCalls() throws Exception {
        Relay.Hold first = occupyLane();
        Relay.Hold batch = relay.hold(BATCH);
        var effect = new CompletableFuture<Effect>();
        Thread sender = startBlockingSend("cancelled", effect);
        var other = queue.send("other");
        first.release();
        result(batch.arrived());

        sender.interrupt();
        assertEquals(Effect.UNKNOWN, result(effect));
        batch.release();
        assertEquals("other", stored(other).value().text());
    }

    @Test
    void closingFailsWaitingCallsWithoutEffect() throws Exception {
        occupyLane();
        var sends = Stream.of("a", "b").map(queue::send).toList();
        coracle.close();

        for (var send : sends) {
            assertEquals(
                    Effect.NONE,
                    assertInstanceOf(ClosedException.class, failure(send)).effect());
        }
        assertEquals(0, relay.count(BATCH));
    }

    @Test
    void closingDoesNotSendTheRestOfARejectedBatch() throws Exception {
        Relay.Hold first = occupyLane();
        queue.send(Message.of("invalid").priority(3));
        var sends = IntStream.range(0, 90).mapToObj(index -> queue.send("x")).toList();
        relay.hold(SINGLE);
        first.release();
        eventually("the first call is repeated", () -> relay.count(SINGLE) >= 2);
        coracle.close();

        long unknown = sends.stream()
                .map(send -> send.handle((sent, error) -> error).join())
                .filter(error -> error instanceof ClosedException closed && closed.effect() == Effect.UNKNOWN)
                .count();
        // On a slow machine, one repeat can have overtaken the held one.
        assertTrue(unknown <= 1, unknown + " calls have an unknown effect");
    }

    @Test
    void aStalledRequestDoesNotHoldLaterCalls() throws Exception {
        Relay.Hold first = relay.hold(SINGLE);
        var stalled = queue.send("stalled");
        result(first.arrived());

        result(queue.send("later"));
        assertFalse(stalled.isDone());
    }

    @Test
    void aShortTimeoutEndsOnlyItsOwnCall() throws Exception {
        Relay.Hold first = occupyLane();
        var patient = queue.send("patient");
        relay.reject(".*(group=hasty|batch=true)", 429, ErrorCode.LIMIT_REACHED, "same_request");
        var hasty = coracle.withTimeout(Duration.ofMillis(200))
                .queue("q")
                .async()
                .send(Message.of("hasty").group("hasty"));
        first.release();

        Throwable error = failure(hasty);
        assertTrue(error instanceof ProblemException || error instanceof UnreachableException, error.toString());
        assertEquals("patient", stored(patient).value().text());
    }

    @Test
    void aCallbackThatBlocksDelaysNoOtherResult() throws Exception {
        Relay.Hold first = occupyLane();
        var running = new CountDownLatch(20);
        var all = new CompletableFuture<Void>();
        for (int index = 0; index < 20; index++) {
            queue.send("x").thenRun(() -> {
                running.countDown();
                all.join();
            });
        }
        first.release();

        eventually("all callbacks run", () -> running.getCount() == 0);
        all.complete(null);
    }

    /** Starts a send that stays in flight until it is released. */
    private Relay.Hold occupyLane() throws Exception {
        Relay.Hold hold = relay.hold(SINGLE);
        queue.send("first");
        result(hold.arrived());
        return hold;
    }

    private Thread startBlockingSend(String text, CompletableFuture<Effect> effect) throws Exception {
        var sender = new Thread(() -> {
            try {
                coracle.queue("q").send(text);
            } catch (InterruptedCallException interrupted) {
                effect.complete(interrupted.effect());
            }
        });
        sender.start();
        eventually("the call waits", () -> sender.getState() == Thread.State.WAITING);
        return sender;
    }

    private Model.QueueMessage stored(CompletableFuture<Model.QueueSentItem> send) throws Exception {
        return direct.message(result(send).id()).orElseThrow();
    }

    private List<String> texts() {
        return direct.messages(MessageFilter.all()).stream()
                .map(message -> message.value().text())
                .toList();
    }

    private static ProblemException problem(CompletableFuture<?> send) {
        return assertInstanceOf(ProblemException.class, failure(send));
    }
}
