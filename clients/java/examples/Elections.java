import coracle.client.Coracle;
import java.util.Optional;

/** Becomes the leader, and publishes an address. */
final class Elections {
    private Elections() {}

    public static void main(String[] arguments) {
        try (var coracle = new Coracle()) {
            // docs:begin
            var cron = coracle.election("cron").value("10.0.0.7:80");
            // Waits as a candidate. If leadership is lost, the block's thread is interrupted.
            cron.run(Coracle.FOREVER, term -> {
                String address = cron.leader().orElseThrow().value().text();
                coracle.kv().put("cron/last-leader", address, term.fence());
            });
            // docs:end
            Expect.equal("10.0.0.7:80", coracle.kv().getText("cron/last-leader").orElseThrow());
            Expect.equal(Optional.empty(), cron.leader());
        }
    }
}
