package coracle.spring;

import static coracle.spring.Applications.awaitRefresh;
import static coracle.spring.Applications.eventually;
import static coracle.spring.Applications.importing;
import static coracle.spring.Applications.sameAsRestart;
import static org.assertj.core.api.Assertions.assertThat;

import coracle.client.Coracle;
import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import java.util.function.Function;
import java.util.function.Supplier;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.cloud.autoconfigure.ConfigurationPropertiesRebinderAutoConfiguration;
import org.springframework.cloud.autoconfigure.RefreshAutoConfiguration;
import org.springframework.cloud.context.config.annotation.RefreshScope;
import org.springframework.cloud.context.encrypt.EncryptorFactory;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;

/** Tests that encrypted and derived values are the same after a refresh as after a restart. */
@ExtendWith({CoracleExtension.class, OutputCaptureExtension.class})
class PostProcessorsTest {
    /** An application that gets a password in both ways. */
    @ImportAutoConfiguration({RefreshAutoConfiguration.class, ConfigurationPropertiesRebinderAutoConfiguration.class})
    @EnableConfigurationProperties(Database.class)
    static class Shop {
        @Bean
        @RefreshScope
        Supplier<String> password(@Value("${db.password:none}") String password) {
            return () -> password;
        }
    }

    /** Spring rebinds this in place. */
    @ConfigurationProperties("db")
    static class Database {
        private volatile String password = "none";

        public String getPassword() {
            return password;
        }

        public void setPassword(String password) {
            this.password = password;
        }
    }

    private static String cipher(String text) {
        return "{cipher}" + new EncryptorFactory().create("secret").encrypt(text);
    }

    private static String passwords(ConfigurableApplicationContext context) {
        return context.getBean("password", Supplier.class).get() + " "
                + context.getBean(Database.class).getPassword();
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void decryptsChangedValues(boolean hasBootstrap, TestServer server, Coracle coracle, CapturedOutput log) {
        Supplier<ConfigurableApplicationContext> start = () -> importing(Shop.class, server)
                .run(
                        "--encrypt.key=secret",
                        "--spring.profiles.active=prod",
                        "--spring.cloud.bootstrap.enabled=" + hasBootstrap);
        coracle.kv().put("shop/application.properties", "db.password=" + cipher("first"));
        try (var context = start.get()) {
            Supplier<String> refreshed = () -> sameAsRestart(coracle, context, start, PostProcessorsTest::passwords);
            assertThat(passwords(context)).isEqualTo("first first");
            coracle.kv().put("shop/application.properties", "db.password=" + cipher("rotated"));
            assertThat(refreshed.get()).isEqualTo("rotated rotated");
            coracle.kv().put("shop/application-prod.properties", "db.password=plain");
            assertThat(refreshed.get()).isEqualTo("plain plain");
            coracle.kv().put("shop/db/password", cipher("added"));
            assertThat(refreshed.get()).isEqualTo("added added");
            coracle.kv().put("shop/db/password", "{cipher}damaged");
            eventually(() -> assertThat(log).contains("rejects the change of [db.password]"));
            assertThat(passwords(context)).isEqualTo("added added");
            coracle.txn()
                    .delete("shop/application.properties")
                    .delete("shop/application-prod.properties")
                    .delete("shop/db/password")
                    .commit();
            assertThat(refreshed.get()).isEqualTo("none none");
        }
    }

    @Test
    void runsTheApplicationsOwnPostProcessors(TestServer server, Coracle coracle) {
        Supplier<ConfigurableApplicationContext> start =
                () -> importing(Shop.class, server).run("--derive.once=true");
        Function<ConfigurableApplicationContext, String> state =
                it -> it.getEnvironment().resolvePlaceholders("${url:none} ${once:lost}");
        coracle.kv().put("shop/derive.from", "old");
        try (var context = start.get()) {
            coracle.kv().put("shop/derive.from", "new");
            assertThat(sameAsRestart(coracle, context, start, state)).isEqualTo("db://new kept");
            coracle.kv().delete("shop/derive.from");
            assertThat(sameAsRestart(coracle, context, start, state)).isEqualTo("none kept");
        }
    }

    @Test
    void skipsAPostProcessorThatCannotRunTwice(TestServer server, Coracle coracle, CapturedOutput log) {
        Supplier<ConfigurableApplicationContext> start =
                () -> importing(Shop.class, server).run("--encrypt.key=secret", "--derive.once=throw");
        Function<ConfigurableApplicationContext, String> state =
                it -> passwords(it) + " " + it.getEnvironment().getProperty("once");
        try (var context = start.get()) {
            coracle.kv().put("shop/db/password", cipher("new"));
            assertThat(sameAsRestart(coracle, context, start, state)).isEqualTo("new new kept");
            assertThat(log).contains("cannot run again", DerivedProperties.class.getName());
            coracle.kv().put("shop/db/password", "{cipher}damaged");
            eventually(() -> assertThat(log).contains("rejects the change of [db.password]"));
            assertThat(state.apply(context)).isEqualTo("new new kept");
        }
    }

    @Test
    void installsNoCiphertextIfTheDecrypterFailsAtTheFirstChange(
            TestServer server, Coracle coracle, CapturedOutput log) {
        try (var context =
                importing(Shop.class, server).run("--spring.cloud.decrypt-environment-post-processor.enabled=false")) {
            DerivedProperties.isDown = true;
            coracle.kv().put("shop/db/password", cipher("new"));
            eventually(() -> assertThat(log).contains("cannot decrypt a value while a post-processor fails"));
            assertThat(passwords(context)).isEqualTo("none none");
        } finally {
            DerivedProperties.isDown = false;
        }
    }

    @Test
    void keepsTheValuesWhileAPostProcessorFails(TestServer server, Coracle coracle, CapturedOutput log) {
        try (var context = importing(Shop.class, server).run()) {
            awaitRefresh(coracle, context);
            DerivedProperties.isDown = true;
            coracle.kv().put("shop/db/password", "new");
            eventually(() -> assertThat(log).contains("rejects the change of [db.password]"));
            assertThat(passwords(context)).isEqualTo("none none");
        } finally {
            DerivedProperties.isDown = false;
        }
    }
}
