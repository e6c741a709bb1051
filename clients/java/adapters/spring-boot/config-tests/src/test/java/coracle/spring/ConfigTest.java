package coracle.spring;

import static coracle.spring.Applications.eventually;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import coracle.client.Coracle;
import coracle.client.errors.UnreachableException;
import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentSkipListMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.cloud.autoconfigure.ConfigurationPropertiesRebinderAutoConfiguration;
import org.springframework.cloud.autoconfigure.RefreshAutoConfiguration;
import org.springframework.cloud.context.config.annotation.RefreshScope;
import org.springframework.cloud.context.environment.EnvironmentChangeEvent;
import org.springframework.cloud.context.properties.ConfigurationPropertiesBeans;
import org.springframework.cloud.context.properties.ConfigurationPropertiesRebinder;
import org.springframework.cloud.context.refresh.ContextRefresher;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Profile;

/** Tests {@code spring.config.import=coracle:}. */
@ExtendWith({CoracleExtension.class, OutputCaptureExtension.class})
class ConfigTest {
    /** An application with a bean that takes two numbers. */
    @ImportAutoConfiguration({RefreshAutoConfiguration.class, ConfigurationPropertiesRebinderAutoConfiguration.class})
    @EnableConfigurationProperties(Limits.class)
    static class Shop {
        private final List<String> ranges = new CopyOnWriteArrayList<>();

        /** Like Spring Cloud 4, it binds over the old values. */
        @Bean
        @Profile("cloud4")
        ConfigurationPropertiesRebinder rebinder(ConfigurationPropertiesBeans beans, ApplicationContext context) {
            return new ConfigurationPropertiesRebinder(beans) {
                @Override
                public void rebind() {
                    getBeanNames()
                            .forEach(name -> context.getAutowireCapableBeanFactory()
                                    .initializeBean(context.getBean(name), name));
                }
            };
        }

        @Bean
        @RefreshScope
        Supplier<String> range(@Value("${low:0}") int low, @Value("${high:0}") int high) {
            ranges.add(low + ".." + high);
            return () -> low + ".." + high;
        }
    }

    /** Spring rebinds this in place. */
    @ConfigurationProperties
    static class Limits {
        private final Map<String, Limits> byRegion = new ConcurrentSkipListMap<>();
        private final List<String> tags = new CopyOnWriteArrayList<>(List.of("all"));
        private volatile int low = 7;

        public Map<String, Limits> getByRegion() {
            return byRegion;
        }

        public List<String> getTags() {
            return tags;
        }

        @Override
        public String toString() {
            return "" + low + tags + byRegion;
        }

        public void setLow(int low) {
            this.low = low;
        }
    }

    private static ConfigurableApplicationContext start(TestServer server, String imports, String... more) {
        return new SpringApplicationBuilder(Shop.class)
                .web(WebApplicationType.NONE)
                .properties(
                        "spring.main.banner-mode=off", "spring.config.import=" + imports, "coracle.url=" + server.url())
                .run(more);
    }

    private static Object range(ApplicationContext context) {
        return context.getBean("range", Supplier.class).get();
    }

    @Test
    void mergesDocumentsProfilesAndKeys(TestServer server, Coracle coracle, CapturedOutput log) {
        Map.of(
                        "application.yml",
                        "a: base\nb: base\nmax-size: 1\nlist: [x, y]\ndb.url: base\n---\nspring.config.activate.on-profile: eu & prod\na: both\n---\nspring.config.activate.on-profile: dev\na: dev",
                        "application-prod.properties",
                        "b=Zoë 🙂\nmaxSize=2\nlist[0]=z\nc=prod",
                        "application-dev.yml",
                        "[invalid",
                        "my-shop-eu.yaml",
                        "c: eu",
                        "mail.yml",
                        "d: mail\na: mail",
                        "other-dev.yml",
                        "d: other",
                        "db/url",
                        "key\n")
                .forEach((key, value) -> coracle.kv().put("shop/" + key, value));
        try (var context = start(
                server, "coracle:shop/", "--spring.profiles.active=prod,eu", "--spring.application.name=my-shop")) {
            assertThat(Stream.of("a", "b", "c", "d", "max-size", "list[0]", "list[1]", "db.url")
                            .map(context.getEnvironment()::getProperty))
                    .containsExactly("both", "Zoë 🙂", "eu", null, "2", "z", null, "key");
            eventually(() -> assertThat(log).contains("key=shop/other-dev.yml", "key=shop/mail.yml"));
        }
    }

    @Test
    void mergesMapsWithNumericKeys(TestServer server, Coracle coracle) {
        coracle.kv().put("shop/application.yml", "errors: {0: z, 404: a, 500: a}\nports: {80: [a, b], 81: [c]}");
        coracle.kv().put("shop/application-prod.yml", "errors: {500: b}\nports: {80: [d]}");
        try (var context = start(server, "coracle:shop/", "--spring.profiles.active=prod")) {
            assertThat(Stream.of(
                                    "errors[0]",
                                    "errors[404]",
                                    "errors[500]",
                                    "ports[80][0]",
                                    "ports[80][1]",
                                    "ports[81][0]")
                            .map(context.getEnvironment()::getProperty))
                    .containsExactly("z", "a", "b", "d", null, "c");
        }
    }

    @Test
    void aRemovedOrRejectedKeyRestoresTheDefault(TestServer server, Coracle coracle, CapturedOutput log) {
        String key = "shop/application.yml";
        for (String profile : List.of("cloud4", "current")) {
            coracle.kv().put(key, "low: 1\ntags: [x]\nby-region: {eu: {low: 2, tags: [y]}, 44: {low: 3}}");
            try (var context = start(server, "coracle:shop/", "--spring.profiles.active=" + profile)) {
                var limits = context.getBean(Limits.class);
                assertThat(limits).hasToString("1[x]{44=3[all]{}, eu=2[y]{}}");
                coracle.kv().put(key, "by-region.eu.low: 2");
                eventually(() -> assertThat(limits).hasToString("7[all]{eu=2[all]{}}"));
                coracle.kv().put(key, "by-region.eu.low: 2\nlow: 9\nhigh: " + profile);
                eventually(() -> assertThat(log).contains("For input string: \"" + profile));
                eventually(() -> assertThat(limits).hasToString("7[all]{eu=2[all]{}}"));
            }
        }
    }

    @Test
    void aTransactionChangesAllImportsTogether(TestServer server, Coracle coracle) {
        try (var context = start(server, "optional:coracle:all/,optional:coracle:shop/")) {
            for (int number = 1; number <= 30; number++) {
                coracle.txn()
                        .put("all/low", "" + number)
                        .put("shop/high", "" + number)
                        .commit();
            }
            eventually(() -> assertThat(context.getBean(Shop.class).ranges).contains("30..30"));
            assertThat(context.getBean(Shop.class).ranges).allMatch(it -> it.matches("(\\d+)\\.\\.\\1"));
            coracle.kv().put("shop/low", "5");
            coracle.kv().delete("shop/high");
            eventually(() -> assertThat(range(context)).isEqualTo("5..0"));
            assertThat(context.getBean(Limits.class).low).isEqualTo(5);
        }
    }

    @Test
    void keepsTheLastGoodValues(TestServer server, Coracle coracle, CapturedOutput log) {
        coracle.kv().put("shop/application.yml", "low: 1");
        try (var context = start(server, "optional:coracle:shop/")) {
            Consumer<String> keepsThem = message -> {
                eventually(() -> assertThat(log).contains(message));
                eventually(() ->
                        assertThat(context.getEnvironment().getProperty("low")).isEqualTo("1"));
                context.getBean(ContextRefresher.class).refresh();
                assertThat(range(context)).isEqualTo("1..0");
            };
            Map.of(
                            "low: [2",
                            "shop/application.yml is invalid: while parsing",
                            "low:2",
                            "must map names to values",
                            "spring.profiles: dev",
                            "spring.profiles is not supported",
                            "low: many",
                            "rejects the change of [low]")
                    .forEach((document, message) -> {
                        coracle.kv().put("shop/application.yml", document);
                        keepsThem.accept(message);
                    });
            for (int low : List.of(2, 1)) {
                coracle.kv().put("shop/application.yml", "low: " + low);
                eventually(() -> assertThat(range(context)).isEqualTo(low + "..0"));
            }
            server.close();
            keepsThem.accept("cannot read it from Coracle");
        }
    }

    @Test
    void triesARejectedValueOncePerWrite(TestServer server, Coracle coracle) {
        try (var context = start(server, "optional:coracle:all/,optional:coracle:shop/")) {
            var tried = new CopyOnWriteArrayList<String>();
            context.addApplicationListener(event -> {
                String high = context.getEnvironment().getProperty("high");
                if (event instanceof EnvironmentChangeEvent && high != null) {
                    tried.add(high);
                }
            });

            // Each import's mirror reports the transaction, in some rounds only after the watcher has read it.
            var written = new ArrayList<String>();
            for (int round = 0; round < 40; round++) {
                String high = "text " + round / 2;
                written.add(high);
                coracle.txn().put("all/low", "1").put("shop/high", high).commit();
                eventually(() -> assertThat(tried).hasSizeGreaterThanOrEqualTo(written.size()));
            }

            coracle.kv().delete("shop/high");
            eventually(() -> assertThat(context.getBean(Shop.class).ranges).contains("1..0"));
            assertThat(tried).isEqualTo(written);
        }
    }

    @Test
    void startsWithoutItsKeysOnlyIfOptionalOrDisabled(TestServer server, Coracle coracle) {
        coracle.kv().put("bad/application.yml", "[");
        Map.of(
                        "coracle:shop/",
                        "no keys under shop/",
                        "optional:coracle:shop",
                        "ends with a slash",
                        "optional:coracle:bad/",
                        "is invalid")
                .forEach((location, message) ->
                        assertThatThrownBy(() -> start(server, location)).hasMessageContaining(message));
        server.close();
        assertThatThrownBy(() -> start(server, "coracle:shop/", "--coracle.timeout=200ms"))
                .isInstanceOf(UnreachableException.class);
        start(server, "optional:coracle:shop/", "--coracle.timeout=200ms").close();
        start(server, "coracle:shop/", "--coracle.enabled=false").close();
    }
}
