package coracle.client.internal.transport;

import static org.junit.jupiter.api.Assertions.assertEquals;

import coracle.client.internal.concurrent.Cancellation;
import coracle.client.internal.concurrent.Scheduler;
import java.time.Duration;
import java.time.InstantSource;
import java.util.List;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

class RenewalSlotsTest {
    @Test
    void aShortTtlOvertakesLongerOnes() throws Exception {
        var scheduler = new Scheduler(InstantSource.system());
        var slots = new RenewalSlots(scheduler, 1);
        var first = new Cancellation();
        slots.acquire(scheduler.now().plus(Duration.ofHours(1)), first, () -> {});
        var started = new LinkedBlockingQueue<Integer>();
        for (int hours : List.of(2, 1, 3)) {
            slots.acquire(scheduler.now().plus(Duration.ofHours(hours)), new Cancellation(), () -> started.add(hours));
        }
        first.cancel(new IllegalStateException("the round has ended"));
        assertEquals(1, started.poll(60, TimeUnit.SECONDS));
        scheduler.shutdown();
    }

    @Test
    void aFreedSlotGoesToTheOldestRoundThatStillWaits() throws Exception {
        var scheduler = new Scheduler(InstantSource.system());
        var slots = new RenewalSlots(scheduler, 1);
        var started = new LinkedBlockingQueue<Cancellation>();
        var rounds = Stream.generate(Cancellation::new).limit(4).toList();
        rounds.forEach(
                round -> slots.acquire(scheduler.now().plus(Duration.ofHours(1)), round, () -> started.add(round)));
        assertEquals(List.of(rounds.get(0)), List.copyOf(started));
        started.clear();

        var ended = new IllegalStateException("the round has ended");
        rounds.get(1).cancel(ended);
        rounds.get(0).cancel(ended);
        assertEquals(rounds.get(2), started.poll(60, TimeUnit.SECONDS));
        rounds.get(3).cancel(ended);
        rounds.get(2).cancel(ended);

        var later = Stream.generate(Cancellation::new).limit(2).toList();
        later.forEach(
                round -> slots.acquire(scheduler.now().plus(Duration.ofHours(1)), round, () -> started.add(round)));
        assertEquals(List.of(later.get(0)), List.copyOf(started));
        scheduler.shutdown();
    }
}
