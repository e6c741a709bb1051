import coracle.client.Coracle;
import coracle.client.WriteOption;
import java.time.Duration;

/** Writes keys conditionally, keeps a local copy of a prefix current, and gives a key a deadline. */
final class Keys {
    private Keys() {}

    public static void main(String[] arguments) {
        try (var coracle = new Coracle()) {
            // docs:begin
            var kv = coracle.kv();
            long revision = kv.put("config/web/color", "blue").revision();
            // The mirror is a local copy that a watch keeps current, also across failovers.
            try (var settings = kv.mirror("config/web/")) {
                long seen = settings.revision();
                // This write fails with revision_mismatch if another client has changed the key.
                kv.put("config/web/color", "red", WriteOption.ifMatch(revision));
                settings.awaitChange(seen);
                System.out.println(
                        settings.get("config/web/color").orElseThrow().text());
            }
            // The cluster deletes this key in a week. expire changes the deadline, and persist removes it.
            kv.put("results/7", "done", WriteOption.expiresIn(Duration.ofDays(7)));
            // docs:end
            Expect.equal(true, kv.get("results/7").orElseThrow().expiresAt() != null);
            Expect.equal("red", kv.getText("config/web/color").orElseThrow());
        }
    }
}
