package coracle.spring.config;

import coracle.client.Coracle;
import coracle.client.Value;
import coracle.client.generated.Model;
import coracle.client.generated.Query;
import coracle.spring.ClientConfig;
import coracle.spring.CoracleProperties;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.function.Consumer;
import java.util.function.Function;
import org.springframework.core.env.MapPropertySource;

/** One {@code coracle:PREFIX} in {@code spring.config.import}, with everything that decides its properties. */
record ConfigImport(
        String prefix, boolean isOptional, String application, List<String> profiles, CoracleProperties settings) {
    static final String SCHEME = "coracle:";

    /** All keys of an import at one revision. Any write to one of them makes a later read unequal. */
    record Keys(ConfigImport origin, List<Model.Entry> entries) {
        /** Throws {@link IllegalArgumentException} if a key is invalid, or a required prefix is empty. */
        Source parse(Consumer<String> warn) {
            String prefix = origin.prefix;
            if (entries.isEmpty() && !origin.isOptional) {
                throw new IllegalArgumentException(
                        "there are no keys under " + prefix + "; add one, or import optional:" + SCHEME + prefix);
            }

            var values = new TreeMap<String, Value>();
            for (var entry : entries) {
                if (entry.key() == null) {
                    throw new IllegalArgumentException("a key under " + prefix + " is not valid UTF-8");
                }
                values.put(entry.key().substring(prefix.length()), entry.value());
            }
            return new ConfigParser(origin).parse(values, warn);
        }
    }

    /** All properties of an import at one revision. */
    static final class Source extends MapPropertySource {
        final ConfigImport origin;
        /** The properties that also override the application's own profile files. */
        final MapPropertySource overrides;

        Source(ConfigImport origin, Map<String, Object> properties, Set<String> overriding) {
            super(SCHEME + origin.prefix, properties);
            this.origin = origin;
            var subset = new LinkedHashMap<>(properties);
            subset.keySet().retainAll(overriding);
            overrides = new MapPropertySource(getName() + " (profiles and keys)", subset);
        }

        /** In rising precedence. Both exist even if they are empty, because Spring decides their positions only once. */
        List<MapPropertySource> layers() {
            return List.of(this, overrides);
        }
    }

    /**
     * Keeps the overrides of each import from outranking the imports before it in this list, which is in falling
     * precedence. Spring would put the overrides of all imports above the other properties of all imports.
     */
    static List<Source> rank(List<Source> sources) {
        var ranked = new ArrayList<Source>();
        for (Source source : sources) {
            var overriding = new HashSet<>(source.overrides.getSource().keySet());
            for (Source higher : ranked) {
                overriding.removeAll(ConfigParser.replaced(
                                source.getSource().keySet(), higher.getSource().keySet())
                        .keySet());
            }
            ranked.add(new Source(source.origin, source.getSource(), overriding));
        }
        return ranked;
    }

    Coracle connect() {
        var config = ClientConfig.from(settings);
        if (isOptional && settings.timeout() == null) {
            config.timeout(Duration.ofSeconds(8));
        }
        return new Coracle(config);
    }

    /** Returns the keys of each import. Imports that have the same URLs are read at the same revision. */
    static List<Keys> read(Function<ConfigImport, Coracle> clients, List<ConfigImport> imports) {
        var keys = new ArrayList<Keys>();
        var revisions = new HashMap<String, Long>();

        for (ConfigImport it : imports) {
            var entries = new ArrayList<Model.Entry>();
            Long revision = revisions.get(it.settings.url());
            Query position = revision == null ? new Query() : new Query().revision(revision);
            while (position != null) {
                var page = clients.apply(it)
                        .api()
                        .kvList(position.prefix(it.prefix).limit(1000))
                        .orElseThrow();
                entries.addAll(page.items());
                revisions.putIfAbsent(it.settings.url(), page.revision());
                position = page.nextCursor() == null ? null : new Query().cursor(page.nextCursor());
            }
            keys.add(new Keys(it, entries));
        }
        return keys;
    }
}
