package coracle.spring;

import coracle.client.Coracle;
import coracle.client.generated.Model;
import coracle.client.testing.TestServer;
import java.time.Duration;
import java.util.List;
import java.util.stream.StreamSupport;
import org.awaitility.Awaitility;
import org.awaitility.core.ThrowingRunnable;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.context.annotation.ImportCandidates;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.util.ClassUtils;

/** Starts application contexts on a real node, and waits for conditions. */
final class Fixtures {
    private Fixtures() {}

    /** Returns a context with the auto-configurations that the starter's jar lists. */
    static ApplicationContextRunner starter(TestServer server) {
        var listed = ImportCandidates.load(AutoConfiguration.class, null);
        var own = StreamSupport.stream(listed.spliterator(), false)
                .filter(name -> name.startsWith("coracle."))
                .map(name -> ClassUtils.resolveClassName(name, null))
                .toArray(Class<?>[]::new);
        return new ApplicationContextRunner()
                .withConfiguration(AutoConfigurations.of(own))
                .withPropertyValues("coracle.url=" + server.url(), "server.address=127.0.0.1");
    }

    /** Repeats an assertion on this thread until it holds. */
    static void eventually(ThrowingRunnable assertion) {
        Awaitility.await()
                .pollInSameThread()
                .pollInterval(Duration.ofMillis(20))
                .atMost(Duration.ofMinutes(1))
                .untilAsserted(assertion);
    }

    static List<Model.Holder> holders(Coracle coracle, String lock) {
        return coracle.lock(lock).show().map(Model.Lock::holders).orElse(List.of());
    }

    static List<Model.Waiter> waiters(Coracle coracle, String lock) {
        return coracle.lock(lock).show().map(Model.Lock::waiters).orElse(List.of());
    }
}
