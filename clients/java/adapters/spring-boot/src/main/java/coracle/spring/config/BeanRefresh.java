package coracle.spring.config;

import java.util.Set;
import org.springframework.cloud.context.environment.EnvironmentChangeEvent;
import org.springframework.cloud.context.refresh.ContextRefresher;
import org.springframework.cloud.context.scope.refresh.RefreshScope;
import org.springframework.context.ConfigurableApplicationContext;

/** Refreshes beans as Spring Cloud's {@link ContextRefresher} does, without loading every other import again. */
final class BeanRefresh {
    private BeanRefresh() {}

    /** Does nothing and returns false if refreshing is disabled. Throws if a bean rejects its new values. */
    static boolean after(Runnable change, ConfigurableApplicationContext context, Set<String> names) {
        var refresher = context.getBeanProvider(ContextRefresher.class).getIfUnique();
        if (refresher == null) {
            return false;
        }
        synchronized (refresher) {
            change.run();
            names.forEach(name -> new RemovedProperty(context, name).resetBeans());
            context.publishEvent(new EnvironmentChangeEvent(context, names));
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
}
