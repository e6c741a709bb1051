import coracle.client.Coracle;
import java.time.Duration;

/** Takes one of four permits. */
final class Semaphores {
    private Semaphores() {}

    public static void main(String[] arguments) {
        try (var coracle = new Coracle()) {
            // docs:begin
            // The first client creates the semaphore. All clients must pass the same limit.
            var gpus = coracle.semaphore("gpu").limit(4);
            long free = gpus.call(Duration.ofMinutes(1), permit -> {
                System.out.println("a permit is ours, token " + permit.token());
                return gpus.show().orElseThrow().free();
            });
            // docs:end
            Expect.equal(3L, free);
        }
    }
}
