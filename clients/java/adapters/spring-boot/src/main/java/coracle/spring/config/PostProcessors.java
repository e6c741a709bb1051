package coracle.spring.config;

import java.lang.reflect.InvocationTargetException;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.apache.commons.logging.LogFactory;
import org.jspecify.annotations.Nullable;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.context.config.ConfigDataEnvironmentPostProcessor;
import org.springframework.boot.context.event.ApplicationEnvironmentPreparedEvent;
import org.springframework.boot.context.properties.bind.BindContext;
import org.springframework.boot.context.properties.bind.BindHandler;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.boot.logging.DeferredLogFactory;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.PropertySource;
import org.springframework.util.ClassUtils;
import org.springframework.util.MethodInvoker;

/**
 * The environment post-processors that run after Spring has loaded the imports, such as the one that decrypts values.
 * It calls them by reflection, because Spring Boot 4 has moved their interface and the bootstrap context.
 */
final class PostProcessors {
    private static final String BOOT_4_FACTORY = "org.springframework.boot.support.EnvironmentPostProcessorsFactory";
    private static final String BOOT_3_FACTORY = "org.springframework.boot.env.EnvironmentPostProcessorsFactory";

    private final SpringApplication application;
    private final Object bootstrapContext;
    private final Map<String, PropertySource<?>> inputs = new HashMap<>();
    private final Set<String> outputs = new HashSet<>();
    private final Set<Class<?>> repeatable = new HashSet<>();

    /** Takes the sources that the environment had right after the post-processors. */
    PostProcessors(ApplicationEnvironmentPreparedEvent event, List<PropertySource<?>> processed) {
        application = event.getSpringApplication();
        bootstrapContext = call(event, "getBootstrapContext");
        // This binder still has the sources as they were when the last import was loaded.
        if (call(bootstrapContext, "getOrElse", Binder.class, null) instanceof Binder loaded) {
            loaded.bind("coracle", Bindable.of(String.class), new InputRecorder());
        }
        processed.stream()
                .filter(it ->
                        input(it) == null && !ConfigurationPropertySources.isAttachedConfigurationPropertySource(it))
                .forEach(it -> outputs.add(it.getName()));
    }

    /** A binder shows its sources only to a handler. */
    private final class InputRecorder implements BindHandler {
        @Override
        public <T> @Nullable Bindable<T> onStart(
                ConfigurationPropertyName name, Bindable<T> target, BindContext context) {
            for (var source : context.getSources()) {
                if (source.getUnderlyingSource() instanceof PropertySource<?> input) {
                    inputs.put(input.getName(), input);
                }
            }
            return null;
        }
    }

    /** Returns the source with the same name that the post-processors saw at startup, if any. */
    @Nullable
    PropertySource<?> input(PropertySource<?> source) {
        return inputs.get(source.getName());
    }

    /** Returns the names of the sources that the post-processors added at startup. */
    Set<String> outputs() {
        return outputs;
    }

    /** Throws if a post-processor that is not skipped rejects a value. */
    void run(ConfigurableEnvironment environment, Set<Class<?>> skipped) {
        create().filter(it -> !skipped.contains(it.getClass())).forEachOrdered(it -> run(it, environment));
    }

    /**
     * Takes values that the application has accepted, and returns the post-processors that fail on them and have never
     * run twice. One that has run twice fails for another reason, such as an outage of a key service.
     */
    Set<Class<?>> findUnrepeatable(ConfigurableEnvironment accepted) {
        var found = new HashSet<Class<?>>();
        create().forEachOrdered(it -> {
            try {
                run(it, accepted);
            } catch (IllegalStateException error) {
                if (!repeatable.contains(it.getClass())) {
                    found.add(it.getClass());
                    LogFactory.getLog(PostProcessors.class)
                            .warn("a post-processor cannot run again, so its properties need a restart: "
                                    + error.getMessage() + ": " + error.getCause());
                }
            }
        });
        return found;
    }

    private void run(Object processor, ConfigurableEnvironment environment) {
        call(processor, "postProcessEnvironment", environment, application);
        repeatable.add(processor.getClass());
    }

    private Stream<?> create() {
        var loader = application.getClassLoader();
        var type = ClassUtils.resolveClassName(
                ClassUtils.isPresent(BOOT_4_FACTORY, loader) ? BOOT_4_FACTORY : BOOT_3_FACTORY, loader);
        Object factory = call(type, "fromSpringFactories", loader);
        DeferredLogFactory logs = Supplier::get;
        return ((List<?>) call(factory, "getEnvironmentPostProcessors", logs, bootstrapContext))
                .stream()
                        .dropWhile(it -> !(it instanceof ConfigDataEnvironmentPostProcessor))
                        .skip(1);
    }

    private static @Nullable Object call(Object target, String method, @Nullable Object... arguments) {
        var invoker = new MethodInvoker();
        if (target instanceof Class<?> type) {
            invoker.setTargetClass(type);
        } else {
            invoker.setTargetObject(target);
        }
        invoker.setTargetMethod(method);
        invoker.setArguments(arguments);
        try {
            invoker.prepare();
            return invoker.invoke();
        } catch (ReflectiveOperationException error) {
            var cause = error instanceof InvocationTargetException ? error.getCause() : error;
            throw new IllegalStateException(invoker.getTargetClass().getName() + "." + method + " failed", cause);
        }
    }
}
