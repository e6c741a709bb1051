import coracle.client.Coracle;
import java.time.Duration;
import java.util.List;

/** Rejects logins above a limit, and paces outgoing mail. */
final class RateLimits {
    private RateLimits() {}

    public static void main(String[] arguments) {
        try (var coracle = new Coracle()) {
            // docs:begin
            var taken = coracle.rate("logins-ann", "5/1h").take();
            if (!taken.allowed()) {
                System.out.println("try again in " + taken.retryAfter());
            }

            var mail = coracle.rate("mail", "20/1s", 1); // The burst is 1.
            for (String to : List.of("ann", "bob", "cy")) {
                // Waits for its turn among all clients.
                if (mail.take(1, Duration.ofSeconds(5)).allowed()) {
                    System.out.println("sending to " + to);
                }
            }
            // docs:end
            Expect.equal(4L, taken.remaining());
        }
    }
}
