import coracle.client.Coracle;
import java.util.List;

/** Registers an instance, and picks it as a caller. */
final class Services {
    private Services() {}

    public static void main(String[] arguments) {
        try (var coracle = new Coracle()) {
            String picked;
            // docs:begin
            var web = coracle.service("web");
            // The instance is renewed in the background, and registered again if it expires.
            try (var registration = web.register("10.0.0.7", 8080);
                    var resolver = web.resolver()) {
                // The resolver picks from a local copy, so call it for each request.
                var instance = resolver.pick().orElseThrow();
                System.out.println(registration.id() + " is at " + instance.address());
                picked = instance.address() + ":" + instance.port();
            }
            // docs:end
            Expect.equal("10.0.0.7:8080", picked);
            Expect.equal(List.of(), web.instances());
        }
    }
}
