package coracle.spring;

import static coracle.spring.Applications.builder;
import static coracle.spring.Applications.sameAsRestart;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import coracle.client.Coracle;
import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.cloud.autoconfigure.RefreshAutoConfiguration;
import org.springframework.cloud.context.refresh.ContextRefresher;
import org.springframework.context.ConfigurableApplicationContext;

/** Tests imports in an application's own files, with the profile {@code prod}. */
@ExtendWith(CoracleExtension.class)
class PrecedenceTest {
    private static final String OTHER_CLUSTER = "may come from another cluster";

    private @TempDir Path folder;

    /** An application with a client. */
    @ImportAutoConfiguration({RefreshAutoConfiguration.class, CoracleAutoConfiguration.class})
    static class Shop {}

    private void files(String base, String prod) throws IOException {
        Files.writeString(folder.resolve("application.properties"), base);
        Files.writeString(folder.resolve("application-prod.properties"), prod);
    }

    private String[] arguments() {
        return new String[] {"--spring.config.location=" + folder + "/", "--spring.profiles.active=prod", "--f=argument"
        };
    }

    private ConfigurableApplicationContext start(TestServer server) {
        return builder(Shop.class, server).run(arguments());
    }

    private static List<String> values(ConfigurableApplicationContext context) {
        return Stream.of("a", "b", "c", "d", "e", "f")
                .map(context.getEnvironment()::getProperty)
                .toList();
    }

    @Test
    void onlyProfileDocumentsAndKeysOverrideALocalProfileFile(TestServer server, Coracle coracle) throws IOException {
        Path tree = Files.createDirectory(folder.resolve("tree"));
        Files.writeString(tree.resolve("a"), "tree");
        files(
                "spring.config.import=coracle:shop/,configtree:" + tree + "/\na=local",
                "b=local\nc=local\nd=local\ne=local");
        coracle.kv()
                .put(
                        "shop/application.yml",
                        "a: base\nb: base\n---\nspring.config.activate.on-profile: prod\ne: section");
        coracle.kv().put("shop/application-prod.yml", "c: prod\nd: prod\nf: prod");
        coracle.kv().put("shop/d", "key");
        try (var context = start(server)) {
            assertThat(values(context)).containsExactly("base", "local", "prod", "key", "section", "argument");
            // The value of b stays the same, and only moves.
            coracle.kv().put("shop/application-prod.yml", "b: base");
            coracle.kv().delete("shop/d");
            var expected = List.of("base", "base", "local", "local", "section", "argument");
            assertThat(sameAsRestart(coracle, context, () -> start(server), PrecedenceTest::values))
                    .isEqualTo(expected);
            context.getBean(ContextRefresher.class).refresh();
            assertThat(values(context)).isEqualTo(expected);
        }
    }

    @Test
    void theLastImportStillWins(TestServer server, Coracle coracle) throws IOException {
        files("spring.config.import=coracle:common/,coracle:shop/", "spring.config.import=coracle:prod/\nd=local");
        coracle.kv().put("common/application-prod.yml", "a: common\nd: common\nlist: [x, y]");
        coracle.kv().put("common/b", "common");
        coracle.kv().put("shop/application.yml", "a: shop\nb: shop\nlist: [z]");
        coracle.kv().put("shop/c", "shop");
        coracle.kv().put("prod/application.yml", "c: prod");
        try (var context = start(server)) {
            assertThat(values(context)).startsWith("shop", "shop", "prod", "common");
            assertThat(context.getEnvironment().getProperty("list[0]")).isEqualTo("z");
            coracle.kv().put("shop/application.yml", "b: new");
            assertThat(sameAsRestart(coracle, context, () -> start(server), PrecedenceTest::values))
                    .startsWith("common", "new", "prod", "common");
        }
    }

    @Test
    void failsIfAProfileFileNamesAnotherCluster(TestServer server, Coracle coracle) throws IOException {
        try (var production = TestServer.start()) {
            coracle.kv().put("shop/a", "development");
            files("spring.config.import=coracle:shop/", "coracle.url=" + server.url() + "/");
            start(server).close();

            files("spring.config.import=coracle:shop/", "coracle.url=" + production.url());
            assertThatThrownBy(() -> start(server).close())
                    .rootCause()
                    .hasMessageContaining(OTHER_CLUSTER)
                    .hasMessageContaining("import_url=[" + server.url() + "] client_url=[" + production.url());
        }
    }

    @Test
    void failsIfTheApplicationsOwnClientUsesAnotherCluster(TestServer server) throws IOException {
        files("spring.config.import=optional:coracle:shop/", "");
        try (var other = TestServer.start();
                var client = other.newClient()) {
            var application = builder(Shop.class, server)
                    .initializers(it -> it.getBeanFactory().registerSingleton("own", client));
            assertThatThrownBy(() -> application.run(arguments()).close())
                    .rootCause()
                    .hasMessageContaining(OTHER_CLUSTER)
                    .hasMessageContaining("client_url=[" + other.url());
        }
    }
}
