package coracle.client;

import static coracle.client.Conditions.eventually;
import static coracle.client.Conditions.failure;
import static coracle.client.Conditions.result;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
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
import java.util.ArrayList;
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

/** Sends and publishes that start while several are in flight. */
@ExtendWith(CoracleExtension.class)
class CombinedSendsTest {
    private static final String SINGLE = "POST .*/messages";
    private static final String SHARED = "POST .*/combined";
    private static final int MAX_IN_FLIGHT = 4;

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
        Relay.Hold first = occupyOutbox();
        // Each call has a handle of its own.
        var sends = messages.stream()
                .map(message -> coracle.queue("q").async().send(message))
                .toList();
        first.release();

        assertTrue(result(sends.get(2)).duplicate());
        assertEquals(result(sends.get(1)).id(), result(sends.get(2)).id());
        assertEquals(MAX_IN_FLIGHT, relay.count(SINGLE));
        assertEquals(1, relay.count(SHARED));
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
        Relay.Hold first = occupy(() -> topic.publish("first"));
        var publishes = Stream.of("a", "b", "c", "d").map(topic::publish).toList();
        first.release();

        for (int index = 0; index < publishes.size(); index++) {
            assertEquals(index + 2, result(publishes.get(index)).seq());
            assertNull(result(publishes.get(index)).firstSeq());
        }
        assertEquals(1, relay.count(SHARED));
    }

    @Test
    void aFullRequestLeavesAtOnce() throws Exception {
        occupyOutbox();
        var small = IntStream.range(0, 100).mapToObj(index -> queue.send("x")).toList();
        result(small.get(99));

        Message message = Message.of(Value.of(new byte[30_000]));
        var large = IntStream.range(0, 9).mapToObj(index -> queue.send(message)).toList();
        result(large.get(8));
        assertEquals(2, relay.count(SHARED));
    }

    @Test
    void largeValuesAndBatchBodiesTravelAlone() throws Exception {
        occupyOutbox();
        result(queue.send(Message.of(Value.of(new byte[40_000]))));
        result(queue.send(Message.of("x").header("Upper", "case")));

        assertEquals(MAX_IN_FLIGHT + 1, relay.count(SINGLE));
        assertEquals(0, relay.count(SHARED));
    }

    @Test
    void eachCallHasItsOwnErrorAfterALostResponse() throws Exception {
        direct.configure(new Requests.QueueConfig().maxLength(3L));
        Relay.Hold first = occupyOutbox();
        relay.loseResponse(SHARED);
        var invalid = queue.send(Message.of("invalid").priority(3));
        var sends = Stream.of("a", "b").map(queue::send).toList();
        first.release();

        assertEquals(ErrorCode.QUEUE_KIND_MISMATCH, problem(invalid).code());
        assertEquals("a", stored(sends.get(0)).value().text());
        assertEquals("b", stored(sends.get(1)).value().text());
    }

    @Test
    void aCombinedSendCanBeRepeatedAlone(Coracle client) throws Exception {
        var fence = client.lock("a").acquire(Duration.ZERO).fence();
        var other = client.lock("b").acquire(Duration.ZERO).fence();
        var messages = Stream.of(" text/html ", "application/x-www-form-urlencoded", "")
                .map(type -> Message.of(Value.of(new byte[] {'x'}, type)))
                .map(message -> message.group("é &").header("a", "b").ttl(Duration.ofHours(1)))
                .toList();
        Relay.Hold first = occupyOutbox();
        relay.loseResponse(SHARED);
        var sends = messages.stream()
                .map(message -> queue.send(message, fence, other))
                .toList();
        first.release();

        for (var send : sends) {
            assertEquals("é &", stored(send).group());
        }
        assertTrue(relay.count(SHARED) > 0);
        assertEquals(List.of("first", "x", "x", "x"), texts());
    }

    @Test
    void retriesShareRequests() throws Exception {
        occupyOutbox();
        relay.loseResponse(SHARED);
        var sends = IntStream.range(0, 100).mapToObj(index -> queue.send("x")).toList();
        for (var send : sends) {
            result(send);
        }

        assertTrue(relay.count(SHARED) > 1);
        assertEquals(100, texts().stream().filter("x"::equals).count());
    }

    @Test
    void aBurstHasABoundedNumberOfRequestsInFlight() throws Exception {
        occupyOutbox();
        var holds = Stream.generate(() -> relay.hold(SHARED)).limit(12).toList();
        var sends = IntStream.range(0, 1450).mapToObj(index -> queue.send("x")).toList();
        var hasty = coracle.withTimeout(Duration.ofMillis(200)).queue("q").async();
        var late = IntStream.range(0, 100).mapToObj(index -> hasty.send("y")).toList();

        var error = assertInstanceOf(UnreachableException.class, failure(late.get(0)));
        assertEquals(Effect.NONE, error.effect());
        holds.forEach(Relay.Hold::release);
        for (var send : sends) {
            result(send);
        }
    }

    @Test
    void anInterruptBeforeDepartureHasNoEffect() throws Exception {
        Relay.Hold first = occupyOutbox();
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
        Relay.Hold first = occupyOutbox();
        Relay.Hold shared = relay.hold(SHARED);
        var effect = new CompletableFuture<Effect>();
        Thread sender = startBlockingSend("cancelled", effect);
        var other = queue.send("other");
        first.release();
        result(shared.arrived());

        sender.interrupt();
        assertEquals(Effect.UNKNOWN, result(effect));
        shared.release();
        assertEquals("other", stored(other).value().text());
    }

    @Test
    void closingFailsWaitingCallsWithoutEffect() throws Exception {
        occupyOutbox();
        var sends = Stream.of("a", "b").map(queue::send).toList();
        coracle.close();

        for (var send : sends) {
            assertEquals(
                    Effect.NONE,
                    assertInstanceOf(ClosedException.class, failure(send)).effect());
        }
        assertEquals(0, relay.count(SHARED));
    }

    @Test
    void closingFailsDepartedCallsWithAnUnknownEffect() throws Exception {
        Relay.Hold first = occupyOutbox();
        Relay.Hold shared = relay.hold(SHARED);
        var sends = Stream.of("a", "b").map(queue::send).toList();
        first.release();
        result(shared.arrived());
        coracle.close();

        for (var send : sends) {
            assertEquals(
                    Effect.UNKNOWN,
                    assertInstanceOf(ClosedException.class, failure(send)).effect());
        }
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
        Relay.Hold first = occupyOutbox();
        var patient = queue.send("patient");
        var hasty = coracle.withTimeout(Duration.ofMillis(200)).queue("q").async();
        var error = assertInstanceOf(UnreachableException.class, failure(hasty.send("hasty")));
        first.release();

        assertEquals(Effect.NONE, error.effect());
        assertEquals("patient", stored(patient).value().text());
    }

    @Test
    void aCallbackThatBlocksDelaysNoOtherResult() throws Exception {
        Relay.Hold first = occupyOutbox();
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

    private Relay.Hold occupyOutbox() throws Exception {
        return occupy(() -> queue.send("first"));
    }

    /** Starts enough calls to make later ones wait. They stay in flight, and the result releases one of them. */
    private Relay.Hold occupy(Runnable send) throws Exception {
        var holds = new ArrayList<Relay.Hold>();
        while (holds.size() < MAX_IN_FLIGHT) {
            Relay.Hold hold = relay.hold(SINGLE);
            holds.add(hold);
            send.run();
            result(hold.arrived());
        }
        return holds.get(0);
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
