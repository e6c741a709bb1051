import coracle.client.Coracle;
import coracle.client.generated.Requests;
import java.time.Duration;

/** Lets two workers wait for each other, and waits for a latch. */
final class Barriers {
    private Barriers() {}

    public static void main(String[] arguments) {
        try (var coracle = new Coracle()) {
            // docs:begin
            var step = coracle.barrier("step");
            step.create(new Requests.NewBarrier().kind("cyclic").parties(2));
            // If one worker crashes or gives up, the other gets the error barrier_broken.
            var other = step.async().arrive("w1", Duration.ofMinutes(1));
            var arrival = step.arrive("w2", Duration.ofMinutes(1));

            var done = coracle.latch("done");
            done.create(new Requests.LatchConfig().count(2));
            done.countDown("w1");
            done.countDown("w2");
            boolean isOpen = done.awaitOpen(Duration.ofMinutes(1));
            // docs:end
            Expect.equal(arrival.generation(), other.join().generation());
            Expect.equal(true, isOpen);
        }
    }
}
