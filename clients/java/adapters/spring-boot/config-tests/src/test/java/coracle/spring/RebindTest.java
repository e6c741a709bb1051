package coracle.spring;

import static coracle.spring.Applications.awaitRefresh;
import static coracle.spring.Applications.importing;
import static coracle.spring.Applications.sameAsRestart;
import static org.assertj.core.api.Assertions.assertThat;

import coracle.client.Coracle;
import coracle.client.testing.CoracleExtension;
import coracle.client.testing.TestServer;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.Supplier;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.slf4j.LoggerFactory;
import org.springframework.beans.factory.InitializingBean;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.cloud.autoconfigure.ConfigurationPropertiesRebinderAutoConfiguration;
import org.springframework.cloud.autoconfigure.RefreshAutoConfiguration;
import org.springframework.cloud.context.environment.EnvironmentChangeEvent;
import org.springframework.cloud.context.refresh.ContextRefresher;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.event.EventListener;

/** Tests which {@code @ConfigurationProperties} beans a change affects, and the values that they get. */
@ExtendWith({CoracleExtension.class, OutputCaptureExtension.class})
class RebindTest {
    /** An application with a bean of each kind. */
    @ImportAutoConfiguration({RefreshAutoConfiguration.class, ConfigurationPropertiesRebinderAutoConfiguration.class})
    @EnableConfigurationProperties({Mail.class, Fixed.class})
    static class Shop {
        private final List<String> seenByListener = new CopyOnWriteArrayList<>();

        @Bean
        @ConfigurationProperties("pool")
        Endpoint pool() {
            var pool = new Endpoint();
            pool.setHost("method");
            pool.getTags().add("method");
            pool.getLabels().put("tier", "method");
            pool.getRetry().setLimit(3);
            return pool;
        }

        @EventListener
        void changed(EnvironmentChangeEvent event) {
            var context = (ConfigurableApplicationContext) event.getSource();
            seenByListener.add(context.getBean(Mail.class).getHost() + " "
                    + context.getBean("pool", Endpoint.class).getHost());
        }
    }

    /** A nested object. */
    static class Retry {
        private int limit;

        public int getLimit() {
            return limit;
        }

        public void setLimit(int limit) {
            this.limit = limit;
        }
    }

    /** It counts how often it is bound. */
    static class Endpoint implements InitializingBean {
        private final List<String> tags = new ArrayList<>();
        private final Map<String, String> labels = new TreeMap<>();
        private Retry retry = new Retry();
        private String host = "class";
        int bindings;

        @Value("${zone:none}")
        private String zone;

        @Override
        public void afterPropertiesSet() {
            bindings++;
        }

        public List<String> getTags() {
            return tags;
        }

        public Map<String, String> getLabels() {
            return labels;
        }

        public Retry getRetry() {
            return retry;
        }

        public void setRetry(Retry retry) {
            this.retry = retry;
        }

        public String getHost() {
            return host;
        }

        public void setHost(String host) {
            this.host = host;
        }

        @Override
        public String toString() {
            return host + tags + labels + retry.limit + zone;
        }
    }

    /** Spring creates this from its class. */
    @ConfigurationProperties("mail")
    static class Mail extends Endpoint {}

    /** Spring cannot rebind this. */
    @ConfigurationProperties("fixed")
    record Fixed(String host) {}

    private static String beans(ConfigurableApplicationContext context) {
        return context.getBean("pool") + " " + context.getBean(Mail.class);
    }

    @Test
    void keepsAndRestoresTheDefaultsOfABeanMethod(TestServer server, Coracle coracle) {
        Supplier<ConfigurableApplicationContext> start =
                () -> importing(Shop.class, server).run();
        coracle.kv().put("shop/application.yml", "pool: {host: a, labels.tier: a}");
        try (var context = start.get()) {
            coracle.kv().put("shop/application.yml", "pool: {tags: [b], labels.new: b, retry.limit: 9}");
            assertThat(sameAsRestart(coracle, context, start, RebindTest::beans))
                    .startsWith("method[b]{new=b, tier=method}9");
            coracle.kv().delete("shop/application.yml");
            assertThat(sameAsRestart(coracle, context, start, RebindTest::beans))
                    .startsWith("method[method]{tier=method}3");
        }
    }

    @Test
    void followsPlaceholders(TestServer server, Coracle coracle) {
        Supplier<ConfigurableApplicationContext> start =
                () -> importing(Shop.class, server).run("--pool.host=${site:none}", "--mail.host=${pool.host}");
        try (var context = start.get()) {
            coracle.kv().put("shop/site", "eu");
            assertThat(sameAsRestart(coracle, context, start, RebindTest::beans))
                    .isEqualTo("eu[method]{tier=method}3none eu[]{}0none");
            assertThat(context.getBean(Shop.class).seenByListener).containsOnly("eu eu");
            coracle.kv().put("shop/zone", "west");
            assertThat(sameAsRestart(coracle, context, start, RebindTest::beans))
                    .isEqualTo("eu[method]{tier=method}3west eu[]{}0west");
        }
    }

    @Test
    void leavesOtherBeansAlone(TestServer server, Coracle coracle, CapturedOutput log) {
        try (var context = importing(Shop.class, server)
                .run("--mail.host=${random.uuid}", "--spring.cloud.refresh.never-refreshable=pool")) {
            var mail = context.getBean(Mail.class);
            String before = beans(context);
            coracle.kv().put("shop/application.yml", "pool.host: new\nmail.host: hidden\nfixed.host: new");
            awaitRefresh(coracle, context);
            assertThat(beans(context)).isEqualTo(before);
            assertThat(mail.bindings).isOne();
            assertThat(log).contains("needs a restart for the change of [fixed.host]");
            context.getBean(ContextRefresher.class).refresh();
            assertThat(mail.bindings).isEqualTo(2);
        }
    }

    @Test
    void restoresARemovedLogLevel(TestServer server, Coracle coracle) {
        var first = LoggerFactory.getLogger("example.First");
        var later = LoggerFactory.getLogger("example.Later");
        coracle.kv().put("shop/logging.level.example.First", "debug");
        try (var context = importing(Shop.class, server).run()) {
            coracle.kv().put("shop/logging.level.example.Later", "debug");
            awaitRefresh(coracle, context);
            assertThat(List.of(first, later)).allMatch(it -> it.isDebugEnabled());
            coracle.kv().delete("shop/logging.level.example.First");
            coracle.kv().delete("shop/logging.level.example.Later");
            awaitRefresh(coracle, context);
            assertThat(List.of(first, later)).noneMatch(it -> it.isDebugEnabled());
        }
    }
}
