import coracle.client.Coracle;
import coracle.client.WriteOption;

/** Writes keys conditionally, and keeps a local copy of a prefix current. */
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
            // docs:end
            Expect.equal("red", kv.getText("config/web/color").orElseThrow());
        }
    }
}
