package coracle.spring.config;

import coracle.client.Coracle;
import coracle.client.Value;
import coracle.client.generated.Query;
import coracle.spring.ClientConfig;
import coracle.spring.CoracleProperties;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.function.Consumer;
import org.springframework.core.env.MapPropertySource;

/** One {@code coracle:PREFIX} in {@code spring.config.import}, with everything that decides its properties. */
record ConfigImport(
        String prefix, boolean isOptional, String application, List<String> profiles, CoracleProperties settings) {
    static final String SCHEME = "coracle:";

    /** The properties of an import at one revision. */
    static final class Source extends MapPropertySource {
        final ConfigImport origin;

        Source(ConfigImport origin, Map<String, Object> properties) {
            super(SCHEME + origin.prefix, properties);
            this.origin = origin;
        }
    }

    Coracle connect() {
        var config = ClientConfig.from(settings);
        if (isOptional && settings.timeout() == null) {
            config.timeout(Duration.ofSeconds(8));
        }
        return new Coracle(config);
    }

    /**
     * Reads all imports at the same revision.
     *
     * @throws IllegalArgumentException if a key is invalid, or a required prefix is empty
     */
    static List<Source> read(Coracle coracle, List<ConfigImport> imports, Consumer<String> warn) {
        var sources = new ArrayList<Source>();
        Long revision = null;
        for (ConfigImport it : imports) {
            var values = new TreeMap<String, Value>();
            Query position = revision == null ? new Query() : new Query().revision(revision);
            while (position != null) {
                var page = coracle.api()
                        .kvList(position.prefix(it.prefix).limit(1000))
                        .orElseThrow();
                for (var entry : page.items()) {
                    if (entry.key() == null) {
                        throw new IllegalArgumentException("a key under " + it.prefix + " is not valid UTF-8");
                    }
                    values.put(entry.key().substring(it.prefix.length()), entry.value());
                }
                revision = revision == null ? page.revision() : revision;
                position = page.nextCursor() == null ? null : new Query().cursor(page.nextCursor());
            }
            if (values.isEmpty() && !it.isOptional) {
                throw new IllegalArgumentException(
                        "there are no keys under " + it.prefix + "; add one, or import optional:" + SCHEME + it.prefix);
            }
            sources.add(new Source(it, new ConfigParser(it).parse(values, warn)));
        }
        return sources;
    }
}
