package coracle.spring.config;

import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import org.apache.commons.logging.LogFactory;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.boot.logging.LoggingSystem;
import org.springframework.cloud.context.environment.EnvironmentChangeEvent;
import org.springframework.cloud.context.properties.ConfigurationPropertiesRebinder;
import org.springframework.cloud.context.refresh.ContextRefresher;
import org.springframework.cloud.context.scope.refresh.RefreshScope;
import org.springframework.context.ApplicationListener;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.Ordered;
import org.springframework.core.env.MapPropertySource;

/**
 * Refreshes beans as Spring Cloud's {@link ContextRefresher} does, without loading every other import again.
 *
 * <p>Spring Cloud's rebinder reacts to the same event, and since version 5 it resets every bean to the defaults of its
 * class. So this listener runs first, and marks as never refreshable the beans whose properties are unchanged, and those
 * of {@code @Bean} methods, which it binds itself. Other listeners still get the usual event, after the rebinding.
 */
final class BeanRefresh implements ApplicationListener<EnvironmentChangeEvent>, Ordered {
    private static final String EXCLUSIONS = "coracleRefresh";
    private static final String NEVER_REFRESHABLE = "spring.cloud.refresh.never-refreshable";
    /** Without its defaults, each route matches every path. So it is protected from the refresh endpoint too. */
    private static final String GATEWAY_LOCATOR =
            "org.springframework.cloud.gateway.discovery.DiscoveryLocatorProperties";

    private final ConfigurableApplicationContext context;
    private final BeanDefaults defaults = new BeanDefaults();
    private final RemovedLogLevels logLevels = new RemovedLogLevels();
    /** On the thread that applies a change from Coracle, the properties before that change. */
    private final ThreadLocal<PropertySnapshot> beforeOwnChange = new ThreadLocal<>();

    private volatile PropertySnapshot latest;

    private BeanRefresh(ConfigurableApplicationContext context) {
        this.context = context;
        latest = new PropertySnapshot(context.getEnvironment());
    }

    /** The context must not have created its beans yet. */
    static BeanRefresh attach(ConfigurableApplicationContext context) {
        var refresh = new BeanRefresh(context);
        context.getBeanFactory().registerSingleton("coracleBeanDefaults", refresh.defaults);
        context.addApplicationListener(refresh);
        return refresh;
    }

    /** Does nothing and returns false if refreshing is disabled. Throws if a bean rejects its new values. */
    boolean after(Runnable change, Set<String> names) {
        var refresher = context.getBeanProvider(ContextRefresher.class).getIfUnique();
        if (refresher == null) {
            return false;
        }

        synchronized (refresher) {
            var sources = context.getEnvironment().getPropertySources();
            sources.remove(EXCLUSIONS);
            try {
                beforeOwnChange.set(new PropertySnapshot(context.getEnvironment()));
                change.run();
                context.publishEvent(new EnvironmentChangeEvent(context, names));
            } finally {
                beforeOwnChange.remove();
                sources.remove(EXCLUSIONS);
            }

            context.getBean(RefreshScope.class).refreshAll();
            // These beans would otherwise fail only when a request uses them.
            for (String name : context.getBeanDefinitionNames()) {
                var definition = context.getBeanFactory().getBeanDefinition(name);
                if ("refresh".equals(definition.getScope()) && !definition.isLazyInit()) {
                    context.getBean(name);
                }
            }
        }
        return true;
    }

    /** Just before the rebinder, and so after listeners that prepare the new sources. */
    @Override
    public int getOrder() {
        return LOWEST_PRECEDENCE - 1;
    }

    @Override
    public boolean supportsAsyncExecution() {
        return false;
    }

    @Override
    public void onApplicationEvent(EnvironmentChangeEvent event) {
        var rebinder =
                context.getBeanProvider(ConfigurationPropertiesRebinder.class).getIfUnique();
        if (rebinder == null || event.getSource() != context && !event.getKeys().equals(event.getSource())) {
            return;
        }

        var sources = context.getEnvironment().getPropertySources();
        sources.remove(EXCLUSIONS);
        boolean isOwn = beforeOwnChange.get() != null;
        var before = isOwn ? beforeOwnChange.get() : latest;
        var after = new PropertySnapshot(context.getEnvironment());
        latest = after;
        var changed = after.changesSince(before);

        if (isOwn) {
            context.getBeanProvider(LoggingSystem.class).ifUnique(it -> logLevels.update(it, before, after));
        } else {
            // Other sources can change in place, which the snapshots do not show.
            event.getKeys().forEach(key -> changed.add(ConfigurationPropertyName.adapt(key, '.')));
        }

        var never = rebinder.getNeverRefreshable();
        var excluded = new HashSet<>(never);
        for (String id : new TreeSet<>(rebinder.getBeanNames())) {
            var bean = never.contains(id) ? null : PropertiesBean.find(context, id);
            if (bean == null) {
                continue;
            }
            String type = bean.instance().getClass().getName();
            if (never.contains(type) || !isOwn && !type.equals(GATEWAY_LOCATOR)) {
                continue;
            }

            var names = changed.stream().filter(bean.prefix()::isAncestorOf).toList();
            boolean hasNewValues = bean.expressions().stream()
                    .anyMatch(it -> !before.resolve(it).equals(after.resolve(it)));
            if (names.isEmpty() && !hasNewValues || update(bean, names, hasNewValues)) {
                excluded.add(id);
            }
        }

        if (!excluded.equals(never)) {
            sources.addFirst(new MapPropertySource(EXCLUSIONS, Map.of(NEVER_REFRESHABLE, String.join(",", excluded))));
        }
    }

    /** Returns false if the rebinder must still bind the bean. */
    private boolean update(PropertiesBean bean, List<ConfigurationPropertyName> names, boolean hasNewValues) {
        if (!bean.isMutable()) {
            LogFactory.getLog(BeanRefresh.class)
                    .warn("the bean " + bean.id() + " is immutable, so it needs a restart for the change of " + names);
            return true;
        }
        if (!defaults.wasBound(bean.instance())) {
            return false;
        }

        names.forEach(name -> new RemovedProperty(context.getEnvironment(), defaults, bean, name).reset());
        var factory = context.getAutowireCapableBeanFactory();
        if (hasNewValues) {
            factory.autowireBean(bean.instance());
        }
        if (bean.hasBeanMethod()) {
            factory.destroyBean(bean.instance());
            factory.initializeBean(bean.instance(), bean.id());
        }
        return bean.hasBeanMethod();
    }
}
