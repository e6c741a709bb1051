package coracle.spring;

import static org.assertj.core.api.Assertions.assertThat;

import coracle.client.Coracle;
import coracle.client.testing.TestServer;
import java.time.Duration;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import java.util.function.Supplier;
import org.awaitility.Awaitility;
import org.awaitility.core.ThrowingRunnable;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.cloud.context.refresh.ContextRefresher;
import org.springframework.cloud.context.scope.refresh.RefreshScopeRefreshedEvent;
import org.springframework.context.ConfigurableApplicationContext;

/** Starts applications that import {@code shop/}, and compares a refresh with a restart. */
final class Applications {
    private Applications() {}

    static SpringApplicationBuilder builder(Class<?> application, TestServer server) {
        return new SpringApplicationBuilder(application)
                .web(WebApplicationType.NONE)
                .properties("spring.main.banner-mode=off", "coracle.url=" + server.url());
    }

    static SpringApplicationBuilder importing(Class<?> application, TestServer server) {
        return builder(application, server).properties("spring.config.import=optional:coracle:shop/");
    }

    /** Returns when the application has applied all earlier changes. */
    static void awaitRefresh(Coracle coracle, ConfigurableApplicationContext context) {
        String marker = UUID.randomUUID().toString();
        var refreshed = new CompletableFuture<Void>();
        context.addApplicationListener(event -> {
            if (event instanceof RefreshScopeRefreshedEvent
                    && marker.equals(context.getEnvironment().getProperty("marker"))) {
                refreshed.complete(null);
            }
        });
        coracle.kv().put("shop/marker", marker);
        eventually(() -> assertThat(refreshed).isDone());
        // The refresh holds this lock until it has ended.
        synchronized (context.getBean(ContextRefresher.class)) {
            assertThat(context.getEnvironment().getProperty("marker")).isEqualTo(marker);
        }
    }

    /** Asserts that the running application comes to the same state as a new one, and returns that state. */
    static <T> T sameAsRestart(
            Coracle coracle,
            ConfigurableApplicationContext running,
            Supplier<ConfigurableApplicationContext> start,
            Function<ConfigurableApplicationContext, T> state) {
        awaitRefresh(coracle, running);
        try (var restarted = start.get()) {
            eventually(() -> assertThat(state.apply(running)).isEqualTo(state.apply(restarted)));
            return state.apply(restarted);
        }
    }

    /** Repeats an assertion on this thread until it holds. */
    static void eventually(ThrowingRunnable assertion) {
        Awaitility.await()
                .pollInSameThread()
                .pollInterval(Duration.ofMillis(20))
                .atMost(Duration.ofMinutes(1))
                .untilAsserted(assertion);
    }
}
