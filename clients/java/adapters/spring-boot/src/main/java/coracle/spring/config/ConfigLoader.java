package coracle.spring.config;

import coracle.client.errors.ProblemException;
import coracle.client.errors.UnreachableException;
import coracle.spring.CoracleProperties;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.jspecify.annotations.Nullable;
import org.springframework.boot.context.config.ConfigData;
import org.springframework.boot.context.config.ConfigDataLoader;
import org.springframework.boot.context.config.ConfigDataLoaderContext;
import org.springframework.boot.context.config.ConfigDataLocation;
import org.springframework.boot.context.config.ConfigDataLocationResolver;
import org.springframework.boot.context.config.ConfigDataLocationResolverContext;
import org.springframework.boot.context.config.ConfigDataResource;
import org.springframework.boot.context.config.Profiles;

/** Loads {@code spring.config.import=coracle:PREFIX}, once the profiles are known. */
final class ConfigLoader
        implements ConfigDataLocationResolver<ConfigLoader.Resource>, ConfigDataLoader<ConfigLoader.Resource> {
    /** Spring loads equal resources once. */
    static final class Resource extends ConfigDataResource {
        private final ConfigImport origin;

        Resource(ConfigImport origin) {
            super(origin.isOptional());
            this.origin = origin;
        }

        @Override
        public boolean equals(@Nullable Object other) {
            return other instanceof Resource resource && toString().equals(resource.toString());
        }

        @Override
        public int hashCode() {
            return toString().hashCode();
        }

        @Override
        public String toString() {
            return ConfigImport.SCHEME + origin.prefix();
        }
    }

    @Override
    public boolean isResolvable(ConfigDataLocationResolverContext context, ConfigDataLocation location) {
        return location.hasPrefix(ConfigImport.SCHEME);
    }

    @Override
    public List<Resource> resolve(ConfigDataLocationResolverContext context, ConfigDataLocation location) {
        return List.of();
    }

    @Override
    public List<Resource> resolveProfileSpecific(
            ConfigDataLocationResolverContext context, ConfigDataLocation location, Profiles profiles) {
        String prefix = location.getNonPrefixedValue(ConfigImport.SCHEME);
        if (!prefix.endsWith("/") || prefix.startsWith("//") || prefix.contains(";")) {
            throw new IllegalArgumentException(
                    "an import must be one key prefix that ends with a slash, such as coracle:config/shop/, but is "
                            + location);
        }
        var binder = context.getBinder();
        var settings = binder.bindOrCreate("coracle", CoracleProperties.class);
        String application =
                binder.bind("spring.application.name", String.class).orElseGet(() -> "application");
        return List.of(new Resource(
                new ConfigImport(prefix, location.isOptional(), application, profiles.getAccepted(), settings)));
    }

    @Override
    public ConfigData load(ConfigDataLoaderContext context, Resource resource) {
        var origin = resource.origin;
        if (!origin.settings().enabled()) {
            return ConfigData.EMPTY;
        }

        // Spring Cloud's refresh endpoint loads all imports again, and must also keep the last good values.
        var current = ConfigWatcher.current(origin);
        if (current != null) {
            return layers(current);
        }

        // Logging has not started yet. The watcher reads again, and reports the same problems.
        try (var coracle = origin.connect()) {
            var keys = ConfigImport.read(it -> coracle, List.of(origin)).get(0);
            return layers(keys.parse(warning -> {}));
        } catch (UnreachableException | ProblemException error) {
            if (!origin.isOptional() || error instanceof ProblemException problem && problem.status() < 429) {
                throw error;
            }
            return layers(new ConfigImport.Source(origin, Map.of(), Set.of()));
        }
    }

    /** Spring Cloud Consul and Config mark their profiles' sources in the same way. */
    private static ConfigData layers(ConfigImport.Source source) {
        return new ConfigData(
                source.layers(),
                layer -> layer == source.overrides
                        ? ConfigData.Options.of(ConfigData.Option.PROFILE_SPECIFIC)
                        : ConfigData.Options.NONE);
    }
}
