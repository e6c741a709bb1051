package coracle.spring;

import static coracle.spring.Fixtures.eventually;
import static coracle.spring.Fixtures.starter;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.health.contributor.Health;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.boot.health.contributor.Status;
import org.springframework.cloud.client.CommonsClientAutoConfiguration;
import org.springframework.cloud.client.discovery.DiscoveryClient;
import org.springframework.cloud.client.discovery.ReactiveDiscoveryClient;
import org.springframework.cloud.client.discovery.event.InstanceRegisteredEvent;
import org.springframework.cloud.client.discovery.health.DiscoveryClientHealthIndicator;
import org.springframework.context.ApplicationContext;

/** Tests the health indicator, and the permissions that the manual lists, on a real node. */
@ExtendWith(CoracleExtension.class)
class HealthAndCredentialsTest {
    private @TempDir Path folder;

    private static Health health(ApplicationContext context) {
        return context.getBean(HealthIndicator.class).health();
    }

    private void cli(TestServer server, String... arguments) throws IOException, InterruptedException {
        var command = new ArrayList<>(List.of(System.getenv().getOrDefault("CORACLE_BIN", "coracle")));
        command.addAll(List.of(arguments));
        var builder = new ProcessBuilder(command).directory(folder.toFile()).redirectErrorStream(true);
        builder.environment().keySet().removeIf(name -> name.startsWith("CORACLE_"));
        builder.environment().put("CORACLE_URL", server.url());
        if (Files.exists(folder.resolve("admin.token"))) {
            builder.environment().put("CORACLE_TOKEN_FILE", "admin.token");
        }
        Process process = builder.start();
        try (var input = process.outputWriter()) {
            if (command.contains("-")) {
                input.write("a long password\n");
            }
        }
        var output = process.inputReader().lines().toList();
        assertThat(process.waitFor()).as("%s", output).isZero();
    }

    @Test
    void isDownWhileTheClusterIsUnreachable(TestServer server) {
        starter(server).run(context -> {
            assertThat(health(context).getStatus()).isEqualTo(Status.UP);
            server.close();
            var health = health(context);
            assertThat(health.getStatus()).isEqualTo(Status.DOWN);
            assertThat(health.getDetails().get("error")).asString().contains("UnreachableException");
        });
    }

    @Test
    void needsCredentialsButNoPermission(TestServer server) throws Exception {
        cli(server, "init");
        cli(server, "role", "set", "other", "--allow", "read kv/other");
        cli(server, "token", "new", "app", "--role", "other", "--save", "app.token");
        cli(server, "user", "add", "ann", "--role", "other", "--new-password-file", "-");
        Path token = folder.resolve("app.token");
        Path password = Files.writeString(folder.resolve("password"), "a long password\n");
        starter(server).run(context -> assertThat(health(context).getStatus()).isEqualTo(Status.DOWN));
        for (String[] credentials : new String[][] {
            {"coracle.token-file=" + token},
            {"coracle.token=" + Files.readString(token).strip()},
            {"coracle.user=ann", "coracle.password=a long password"},
            {"coracle.user=ann", "coracle.password-file=" + password}
        }) {
            starter(server)
                    .withPropertyValues(credentials)
                    .withPropertyValues("coracle.health-timeout=1m")
                    .run(context -> assertThat(health(context).getStatus()).isEqualTo(Status.UP));
        }
    }

    @Test
    void discoveryIsHealthyWithoutThePermissionToList(TestServer server) throws Exception {
        cli(server, "init");
        cli(server, "role", "set", "app", "--allow", "read services/web");
        cli(server, "token", "new", "app", "--role", "app", "--save", "app.token");
        var application = starter(server)
                .withConfiguration(AutoConfigurations.of(CommonsClientAutoConfiguration.class))
                .withPropertyValues("coracle.token-file=" + folder.resolve("app.token"));
        application.run(context -> {
            assertThat(discoveryHealth(context).getStatus()).isEqualTo(Status.UP);
            context.getBean(ReactiveDiscoveryClient.class).reactiveProbe().block();
        });
        cli(server, "role", "set", "app", "--allow", "read services/*");
        application.run(context -> {
            eventually(() -> assertThat(discoveryHealth(context).getDetails()).containsKey("services"));
            cli(server, "role", "set", "app", "--allow", "read services/web");
            eventually(() -> assertThat(discoveryHealth(context).getStatus()).isEqualTo(Status.UP));
        });
        application.withPropertyValues("coracle.timeout=2s").run(context -> {
            server.close();
            assertThat(discoveryHealth(context).getStatus()).isEqualTo(Status.DOWN);
        });
    }

    private static Health discoveryHealth(ApplicationContext context) {
        context.publishEvent(new InstanceRegisteredEvent<>(context, ""));
        return context.getBean(DiscoveryClientHealthIndicator.class).health();
    }

    @Test
    void recoversOnceTheMissingPermissionsAreGranted(TestServer server) throws Exception {
        cli(server, "init");
        cli(server, "role", "set", "app", "--allow", "read,write locks/report");
        cli(server, "token", "new", "app", "--role", "app", "--save", "app.token");
        starter(server)
                .withPropertyValues("coracle.token-file=" + folder.resolve("app.token"))
                .run(context -> {
                    var discovery = context.getBean(DiscoveryClient.class);
                    var locks = context.getBean(LockProvider.class);
                    var hour = Duration.ofHours(1);
                    var withMinimum = new LockConfiguration(Instant.now(), "report", hour, hour);
                    locks.lock(new LockConfiguration(Instant.now(), "report", hour, Duration.ZERO))
                            .orElseThrow()
                            .unlock();
                    assertThatThrownBy(() -> locks.lock(withMinimum)).hasMessageContaining("configure locks/report");
                    assertThatThrownBy(() -> discovery.getInstances("web")).hasMessageContaining("read services/web");
                    cli(
                            server,
                            "role",
                            "set",
                            "app",
                            "--allow",
                            "read,write,configure locks/report",
                            "--allow",
                            "read services/web");
                    assertThat(locks.lock(withMinimum)).isPresent();
                    assertThat(discovery.getInstances("web")).isEmpty();
                });
    }
}
