package coracle.client;

import static coracle.client.Conditions.LONG;
import static coracle.client.Conditions.eventually;
import static coracle.client.Conditions.failure;
import static coracle.client.Conditions.result;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import coracle.client.errors.ClaimLostException;
import coracle.client.errors.InvalidException;
import coracle.client.errors.NotAcquiredException;
import coracle.client.errors.ProblemException;
import coracle.client.generated.ErrorCode;
import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.client.testing.CoracleExtension;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** Covers the calls that neither the conformance suite nor the examples make. */
@ExtendWith(CoracleExtension.class)
class RecipesTest {
    private static void assertProblem(String code, Runnable call) {
        assertEquals(code, assertThrows(ProblemException.class, call::run).code());
    }

    @Test
    void keysSupportConditionsSessionsAndPages(Coracle coracle) {
        var kv = coracle.kv();
        kv.put("a", "1", WriteOption.ifAbsent());
        assertThrows(ProblemException.class, () -> kv.put("a", "2", WriteOption.ifAbsent()));
        assertEquals(
                "1",
                kv.put("a", "2", WriteOption.returnPrevious())
                        .previous()
                        .value()
                        .text());
        assertEquals(1, kv.delete("a").deleted());
        assertEquals(0, kv.delete("a").deleted());
        try (var session = coracle.session(LONG)) {
            assertTrue(kv.append("jobs/", Value.of("x"), WriteOption.session(session))
                    .key()
                    .startsWith("jobs/0"));
            assertEquals(1, kv.list("jobs/").size());
        }
        assertEquals(List.of(), kv.list("jobs/"));
        for (int first = 0; first < 1100; first += 100) {
            var txn = coracle.txn();
            IntStream.range(first, first + 100).forEach(index -> txn.put("many/" + index, "v"));
            txn.commit();
        }
        assertEquals(1100, kv.list("many/").size());
        assertEquals(1100, kv.deletePrefix("many/").deleted());
    }

    @Test
    void aTransactionRunsTheOtherBranchIfAConditionIsFalse(Coracle coracle) {
        coracle.kv().put("k", "old");
        assertTrue(coracle.txn()
                .whenValue("k", Value.of("old"))
                .whenCounter("c", Txn.Is.LESS, 1)
                .add("c", 1)
                .publish("t", Message.of("m").key("key"))
                .commit()
                .succeeded());
        var outcome = coracle.txn()
                .whenCounter("c", Txn.Is.LESS, 1)
                .delete("k")
                .otherwise()
                .get("k")
                .commit();
        assertFalse(outcome.succeeded());
        assertEquals("old", outcome.results().get(0).entry().value().text());
    }

    @Test
    void losingOneOfSeveralLocksEndsTheClaimAndReleasesTheRest(Coracle coracle) throws Exception {
        try (var session = coracle.session(Duration.ofMinutes(5));
                var reader = coracle.lock("rates").shared().acquire(Duration.ZERO)) {
            Claim held =
                    coracle.locks("a", "b").andShared("rates").session(session).acquire(LONG);
            coracle.kv().put("k", "v", held.fence(), reader.fence());
            coracle.lock("b").breakHolds("test");
            result(held.lost());
            assertProblem(ErrorCode.FENCE_STALE, () -> coracle.kv().put("k", "v", held.fence()));
            assertThrows(ClaimLostException.class, held::close);
            coracle.lock("a").acquire(Duration.ZERO).close();
        }
    }

    @Test
    void aReleaseReportsALossThatNoRenewalHasSeen(Coracle coracle) {
        for (var claimable : List.of(coracle.lock("a"), coracle.semaphore("a").limit(1))) {
            Claim held = claimable.acquire(Duration.ZERO);
            Runnable revoke = claimable instanceof Lock
                    ? () -> coracle.api().locksDelete("a")
                    : () -> coracle.api().semaphoresDelete("a");
            revoke.run();
            assertThrows(ClaimLostException.class, held::close);
        }
    }

    @Test
    void aLeaderProclaimsAndAFenceRejectsOlderTokens(Coracle coracle) {
        var election = coracle.election("e");
        try (var term = election.acquire(Duration.ZERO)) {
            election.proclaim(term, Value.json("{\"n\": 1.10}"));
            assertEquals(
                    Value.json("{\"n\": 1.10}"), election.leader().orElseThrow().value());
        }
        coracle.fence("f").check(9);
        assertProblem(ErrorCode.FENCE_STALE, () -> coracle.fence("f").check(8));
        assertEquals(9, coracle.fence("f").get());
    }

    @Test
    void partiesEnterAndLeaveADoubleBarrierTogether(Coracle coracle) throws Exception {
        var barrier = coracle.barrier("b");
        barrier.create(new Requests.NewBarrier().kind("double").parties(2));
        assertThrows(NotAcquiredException.class, () -> barrier.enter("alone", Duration.ofMillis(50)));
        assertThrows(NotAcquiredException.class, () -> barrier.enter("alone", Duration.ZERO));
        var entering = barrier.async().enter("first", LONG);
        try (var second = barrier.enter("second", LONG);
                var first = result(entering)) {
            assertEquals(first.entered().generation(), second.entered().generation());
            var leaving = first.leaveAsync(LONG);
            assertTrue(second.leave(LONG));
            assertTrue(result(leaving));
        }
        eventually(
                "no session is left",
                () -> coracle.api().sessionsList().orElseThrow().items().isEmpty());
    }

    @Test
    void cancellingAtACyclicBarrierBreaksItForTheOthers(Coracle coracle) throws Exception {
        var barrier = coracle.barrier("b").ttl(Duration.ofMinutes(5));
        barrier.create(new Requests.NewBarrier().kind("cyclic").parties(3));
        var staying = barrier.async().arrive("stays", LONG);
        var quitting = barrier.async().arrive("quits", LONG);
        eventually("both wait", () -> barrier.show().orElseThrow().waiting() == 2);
        quitting.cancel(true);
        assertEquals(
                ErrorCode.BARRIER_BROKEN,
                assertInstanceOf(ProblemException.class, failure(staying)).code());
    }

    @Test
    void gatesLatchesAndGroupsReportATimeout(Coracle coracle) throws Exception {
        for (Duration wait : List.of(Duration.ZERO, Duration.ofMillis(50))) {
            assertFalse(coracle.barrier("gate").awaitOpen(wait));
            assertFalse(coracle.latch("l").awaitOpen(wait));
            assertEquals(Optional.empty(), coracle.group("g").awaitSize(1, wait));
        }
        coracle.barrier("gate").close();
        coracle.latch("l").create(new Requests.LatchConfig().count(1));
        assertFalse(coracle.barrier("gate").awaitOpen(Duration.ofMillis(50)));
        assertFalse(coracle.latch("l").awaitOpen(Duration.ofMillis(50)));
        var passing = coracle.async().barrier("gate").awaitOpen(LONG);
        coracle.barrier("gate").open();
        assertTrue(result(passing));
    }

    @Test
    void aMemberRejoinsAfterALostSessionButNotAfterItsRemoval(Coracle coracle) throws Exception {
        var group = coracle.group("g");
        try (var me = group.join("me")) {
            me.publish(Value.of("latest"));
            coracle.api().sessionsDelete(group.show().members().get(0).session());
            assertEquals(
                    "latest",
                    group.awaitSize(1, LONG)
                            .orElseThrow()
                            .members()
                            .get(0)
                            .value()
                            .text());
            eventually("it knows that it has rejoined", me::isMember);
            coracle.api().groupsMembersDelete("g", "me");
            result(me.ended());
            assertEquals(List.of(), me.slots(4));
        }
    }

    @Test
    void aWorkerDoesNotSettleAJobThatItsHandlerHasSettled(Coracle coracle) throws Exception {
        var queue = coracle.queue("q");
        queue.sendAll(List.of(Message.of("good"), Message.of("bad").header("Trace_ID", "é")));
        var interrupted = new CopyOnWriteArrayList<Boolean>();
        var worker = queue.work(2, job -> {
            if (job.text().equals("good")) {
                coracle.txn().add("done", 1).ack(job).commit();
            } else {
                job.reject("line\nbreak " + "😀".repeat(5000));
            }
            interrupted.add(Thread.currentThread().isInterrupted());
        });
        eventually("both were handled", () -> interrupted.size() == 2);
        worker.stop(LONG);
        assertEquals(List.of(false, false), interrupted);
        assertEquals(1, coracle.counter("done").get());
        assertEquals(Map.of("Trace_ID", "é"), queue.deadLetters().get(0).headers());
        assertEquals(1, queue.redrive());
    }

    @Test
    void aBatchBeyondAThousandItemsIsReadCompletely(Coracle coracle) {
        var queue = coracle.queue("q");
        queue.configure(new Requests.QueueConfig()
                .kind("barrier")
                .barrier(new Requests.QueueBarrier().signals(List.of("go")).delivery("batch")));
        for (int round = 0; round < 11; round++) {
            queue.sendAll(Collections.nCopies(100, Message.of("part")));
        }
        queue.signal("go");
        assertEquals(1100, queue.items(queue.receive(1, LONG).get(0)).size());
    }

    @Test
    void aSubscriptionReportsAGapAndAWorkerReportsAMissingSubscription(Coracle coracle) throws Exception {
        var topic = coracle.topic("t");
        topic.configure(new Requests.TopicConfig().maxMessages(1));
        topic.subscription("s").configure(new Requests.SubscriptionConfig());
        topic.publish("removed");
        topic.publish(Message.of("kept").header("city", "Zürich"));
        var gap = new CompletableFuture<Model.Gap>();
        assertEquals(
                "kept",
                topic.subscription("s")
                        .onGap(gap::complete)
                        .receive(1, LONG)
                        .get(0)
                        .text());
        assertEquals(Model.Gap.fromJson(Map.of("from", 0L, "to", 1L)), result(gap));
        assertProblem(
                ErrorCode.SUBSCRIPTION_NOT_FOUND, topic.subscription("missing").work(1, job -> {})::join);
    }

    @Test
    void aResolverPicksInProportionToTheWeights(Coracle coracle) throws Exception {
        var web = coracle.service("web").linger(Duration.ZERO);
        web.register(
                "heavy",
                new Requests.Registration()
                        .address("10.0.0.1")
                        .port(80)
                        .weight(300)
                        .tags(List.of("v2")));
        web.register(
                "idle", new Requests.Registration().address("10.0.0.3").port(80).weight(0));
        var light = web.register(
                "light", new Requests.Registration().address("10.0.0.2").port(80));
        try (var all = web.resolver();
                var tagged = web.tagged("v2").resolver()) {
            var picks = Stream.generate(() -> all.pick().orElseThrow().id())
                    .limit(8)
                    .collect(Collectors.groupingBy(id -> id, Collectors.counting()));
            assertEquals(Map.of("heavy", 6L, "light", 2L), picks);
            assertEquals(1, tagged.instances().size());
            web.report(tagged.pick().orElseThrow(), true);
            light.setLoad(0.25);
            light.setStatus(Registration.Status.CRITICAL);
            eventually("the critical instance is gone", () -> all.instances().size() == 2);
        }
    }

    @Test
    void watchesOfRecipesCarryServerMadeValues(Coracle coracle) {
        try (var counter = coracle.counter("c").watch();
                var service = coracle.service("web").watch()) {
            counter.next();
            service.next();
            coracle.counter("c").add(7);
            coracle.service("web").register("10.0.0.1", 80);
            assertEquals("7", firstEvent(counter).value().text());
            assertTrue(firstEvent(service).value().text().contains("10.0.0.1"));
        }
    }

    private static <I> Model.Event firstEvent(Watch<Update<I>> watch) {
        while (true) {
            if (watch.next() instanceof Update.Change<I> change) {
                return change.events().get(0);
            }
        }
    }

    @Test
    void aLimitOfNineteenDigitsIsReadExactly(Coracle coracle) {
        var topic = coracle.topic("t").configure(new Requests.TopicConfig().maxMessages(Long.MAX_VALUE));
        assertEquals(Long.MAX_VALUE, topic.config().maxMessages());
    }

    @Test
    void aBroadcastHasAllItemsOfItsGeneration(Coracle coracle) {
        var queue = coracle.queue("q");
        queue.configure(new Requests.QueueConfig()
                .kind("barrier")
                .barrier(new Requests.QueueBarrier().size(1100).delivery("broadcast")));
        assertTrue(queue.receiveBroadcast(0, Duration.ofMillis(50)).isEmpty());
        var receiving = queue.async().receiveBroadcast(0, LONG);
        for (int batch = 0; batch < 11; batch++) {
            queue.sendAll(Collections.nCopies(100, Message.of("item")));
        }
        var broadcast = receiving.join().orElseThrow();
        assertEquals(1100, broadcast.items().size());
        assertTrue(queue.receiveBroadcast(broadcast.generation(), Duration.ZERO).isEmpty());
        assertThrows(InvalidException.class, () -> queue.receive(1, Duration.ZERO));
    }
}
