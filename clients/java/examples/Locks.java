import coracle.client.Coracle;
import java.time.Duration;
import java.util.Optional;

/** Writes under a lock, with its fencing token. */
final class Locks {
    private Locks() {}

    public static void main(String[] arguments) {
        try (var coracle = new Coracle()) {
            // docs:begin
            // Waits up to a minute. If the lock is lost, the block's thread is interrupted.
            coracle.lock("deploy").owner("ci-7").run(Duration.ofMinutes(1), held -> {
                System.out.println("the lock is ours, token " + held.token());
                // The cluster rejects this write if we no longer hold the lock.
                coracle.kv().put("deployed", "1.4.2", held.fence());
            });
            // docs:end
            Expect.equal("1.4.2", coracle.kv().getText("deployed").orElseThrow());
            Expect.equal(Optional.empty(), coracle.lock("deploy").show());
        }
    }
}
