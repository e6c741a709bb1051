package coracle.spring.config;

import coracle.spring.config.ConfigImport.Source;
import java.util.HashSet;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import org.jspecify.annotations.Nullable;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ApplicationContextInitializer;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.support.GenericApplicationContext;
import org.springframework.core.env.AbstractEnvironment;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.MutablePropertySources;
import org.springframework.core.env.PropertySource;

/** Replaces the imports in an environment, together with the sources that Spring derives from them at startup. */
final class ImportedEnvironment {
    /** With Spring Cloud's bootstrap context, this bean decrypts instead of a post-processor. */
    private static final String BOOTSTRAP_DECRYPTER = "environmentDecryptApplicationListener";

    private final ConfigurableEnvironment environment;
    private final PostProcessors processors;
    private final @Nullable ApplicationContext parent;
    private volatile List<Source> sources;

    ImportedEnvironment(
            ConfigurableEnvironment environment, PostProcessors processors, @Nullable ApplicationContext parent) {
        this.environment = environment;
        this.processors = processors;
        this.parent = parent;
        // A post-processor may have wrapped the source.
        sources = environment.getPropertySources().stream()
                .map(it -> it instanceof Source ? it : processors.input(it))
                .filter(Source.class::isInstance)
                .map(Source.class::cast)
                .toList();
    }

    /** Returns the current imports, in falling precedence. */
    List<Source> sources() {
        return sources;
    }

    /** Applies {@link ConfigImport#rank}, which needs the order that Spring has given the imports. */
    void rank() {
        var ranked = ConfigImport.rank(sources);
        for (int at = 0; at < ranked.size(); at++) {
            if (!ranked.get(at)
                    .overrides
                    .getSource()
                    .equals(sources.get(at).overrides.getSource())) {
                replace(ranked);
                return;
            }
        }
    }

    /** Throws, and changes nothing, if a value is rejected, for example because it cannot be decrypted. */
    void replace(List<Source> next) {
        try {
            replace(next, Set.of());
        } catch (IllegalStateException rejected) {
            var unrepeatable = processors.findUnrepeatable(unprocessed(sources));
            if (unrepeatable.isEmpty()) {
                throw rejected;
            }
            replace(next, unrepeatable);
        }
    }

    private void replace(List<Source> next, Set<Class<?>> skipped) {
        var processed = process(next, skipped);
        boolean hasBootstrap = parent != null && parent.containsBean(BOOTSTRAP_DECRYPTER);
        if (!skipped.isEmpty() && !hasBootstrap) {
            requireDecrypted(next, processed);
        }

        var derived = processors.outputs();
        if (!derived.stream().allMatch(processed::contains)) {
            // A post-processor that runs only once in a process keeps its source.
            var repeated = process(sources, skipped);
            derived.removeIf(name -> !processed.contains(name) && !repeated.contains(name));
        }

        var names = new HashSet<>(derived);
        processed.stream().filter(it -> processors.input(it) == null).forEach(it -> names.add(it.getName()));
        var result = new MutablePropertySources(environment.getPropertySources());
        var added = Set.copyOf(names);
        next.forEach(source -> source.layers().forEach(layer -> names.add(layer.getName())));
        copy(names, processed, result);
        if (hasBootstrap) {
            decryptAsBootstrap(result);
            names.add("decrypted");
        }

        copy(names, result, environment.getPropertySources());
        derived.addAll(added);
        sources = next;
    }

    /** A decrypter whose key service is down at the first refresh looks like a post-processor that cannot run twice. */
    private static void requireDecrypted(List<Source> imports, MutablePropertySources processed) {
        for (var source : imports) {
            for (String name : source.getPropertyNames()) {
                var value = processed.stream()
                        .map(it -> it.getProperty(name))
                        .filter(Objects::nonNull)
                        .findFirst();
                if (value.isPresent() && value.get().toString().startsWith("{cipher}")) {
                    throw new IllegalStateException("cannot decrypt a value while a post-processor fails: " + name);
                }
            }
        }
    }

    /** Returns the sources that a start with these imports would have after the post-processors. */
    private MutablePropertySources process(List<Source> imports, Set<Class<?>> skipped) {
        var scratch = unprocessed(imports);
        processors.run(scratch, skipped);
        var result = scratch.getPropertySources();
        result.stream()
                .filter(ConfigurationPropertySources::isAttachedConfigurationPropertySource)
                .forEach(it -> result.remove(it.getName()));
        return result;
    }

    /** Returns the environment that a start with these imports would pass to the post-processors. */
    private ConfigurableEnvironment unprocessed(List<Source> imports) {
        var layers = new MutablePropertySources();
        imports.forEach(source -> source.layers().forEach(layers::addLast));
        var result = new MutablePropertySources();
        environment.getPropertySources().stream()
                .filter(it -> layers.contains(it.getName()) || processors.input(it) != null)
                .forEach(it ->
                        result.addLast(Objects.<PropertySource<?>>requireNonNullElse(layers.get(it.getName()), it)));
        var scratch = over(result);
        scratch.setActiveProfiles(environment.getActiveProfiles());
        scratch.setDefaultProfiles(environment.getDefaultProfiles());
        scratch.setConversionService(environment.getConversionService());
        return scratch;
    }

    @SuppressWarnings("unchecked")
    private void decryptAsBootstrap(MutablePropertySources result) {
        var scratch = new GenericApplicationContext();
        scratch.setEnvironment(over(result));
        ((ApplicationContextInitializer<ConfigurableApplicationContext>) parent.getBean(BOOTSTRAP_DECRYPTER))
                .initialize(scratch);
    }

    /** Returns an environment that reads and changes these sources. */
    static ConfigurableEnvironment over(MutablePropertySources sources) {
        var environment = new AbstractEnvironment(sources) {};
        ConfigurationPropertySources.attach(environment);
        return environment;
    }

    /** Replaces, adds or removes the named sources. It removes last, so that a reader never sees a ciphertext. */
    private static void copy(Set<String> names, MutablePropertySources from, MutablePropertySources to) {
        for (var source : from) {
            if (!names.contains(source.getName())) {
                continue;
            }
            if (to.contains(source.getName())) {
                to.replace(source.getName(), source);
            } else {
                from.stream()
                        .dropWhile(it -> it != source)
                        .map(PropertySource::getName)
                        .filter(to::contains)
                        .findFirst()
                        .ifPresentOrElse(lower -> to.addBefore(lower, source), () -> to.addLast(source));
            }
        }
        names.stream().filter(name -> !from.contains(name)).forEach(to::remove);
    }
}
