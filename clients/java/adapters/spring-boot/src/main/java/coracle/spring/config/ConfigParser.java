package coracle.spring.config;

import coracle.client.Value;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.function.Consumer;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.boot.context.properties.source.MapConfigurationPropertySource;
import org.springframework.boot.env.PropertiesPropertySourceLoader;
import org.springframework.boot.env.YamlPropertySourceLoader;
import org.springframework.core.env.EnumerablePropertySource;
import org.springframework.core.env.Profiles;
import org.springframework.core.io.ByteArrayResource;

/** Merges the documents and the plain keys of an import into one map, so that they can be replaced at once. */
final class ConfigParser {
    private static final List<String> EXTENSIONS = List.of(".yaml", ".yml", ".properties");
    private static final String ON_PROFILE = "spring.config.activate.on-profile";
    private static final Pattern INDEX = Pattern.compile("\\[\\d+]");
    private static final Pattern STARTUP_ONLY = Pattern.compile(
            "spring\\.(config\\.(import|activate\\..*)|profiles(\\.(active|include|default|group\\..*))?)");

    private final ConfigImport origin;
    private final Map<String, Object> merged = new LinkedHashMap<>();
    /** The names whose values come from a profile's document or a plain key. */
    private final Set<String> overriding = new HashSet<>();

    ConfigParser(ConfigImport origin) {
        this.origin = origin;
    }

    /** The keys are sorted, and relative to the prefix. */
    ConfigImport.Source parse(Map<String, Value> values, Consumer<String> warn) {
        var documents = new TreeSet<String>();
        var plain = new LinkedHashMap<String, Object>();
        values.forEach((key, value) -> {
            if (EXTENSIONS.stream().anyMatch(key::endsWith)) {
                documents.add(key);
            } else if (!key.isEmpty() && !key.endsWith("/")) {
                // Like Spring's configtree:, drop the line break that ends a file of one line.
                naming(key, () -> plain.put(key.replace('/', '.'), value.text().replaceFirst("\\A(.*)\\R\\z", "$1")));
            }
        });

        var names = new LinkedHashSet<>(List.of("application", origin.application()));
        for (String key : documents) {
            if (key.contains("/")
                    || names.stream().noneMatch(name -> key.matches(Pattern.quote(name) + "(-.+)?\\.\\w+"))) {
                warn.accept("ignoring a document that is not named after " + String.join(" or ", names) + ": key="
                        + origin.prefix() + key);
            }
        }

        for (String suffix : Stream.concat(
                        Stream.of(""), origin.profiles().stream().map("-"::concat))
                .toList()) {
            names.stream()
                    .flatMap(name -> EXTENSIONS.stream().map((name + suffix)::concat))
                    .filter(documents::contains)
                    .forEachOrdered(key ->
                            naming(key, () -> addFile(key, values.get(key).text(), !suffix.isEmpty())));
        }

        naming("", () -> override(plain, true));
        return new ConfigImport.Source(origin, merged, overriding);
    }

    private void addFile(String key, String text, boolean isForProfile) {
        boolean isYaml = !key.endsWith(".properties");
        var loader = isYaml ? new YamlPropertySourceLoader() : new PropertiesPropertySourceLoader();
        // Spring reads properties as ISO 8859-1.
        String escaped = isYaml
                ? text
                : Pattern.compile("\\P{ASCII}")
                        .matcher(text.replaceFirst("\\A\uFEFF", ""))
                        .replaceAll(found -> found.group()
                                .chars()
                                .mapToObj("\\\\u%04x"::formatted)
                                .collect(Collectors.joining()));

        try {
            for (var document : loader.load(key, new ByteArrayResource(escaped.getBytes(StandardCharsets.UTF_8)))) {
                addDocument((EnumerablePropertySource<?>) document, isForProfile);
            }
        } catch (IOException error) {
            throw new IllegalArgumentException(error);
        }
    }

    private void addDocument(EnumerablePropertySource<?> document, boolean isForProfile) {
        var properties = new LinkedHashMap<String, Object>();
        for (String name : document.getPropertyNames()) {
            properties.put(name, Objects.requireNonNullElse(document.getProperty(name), ""));
        }
        // Spring gives this name to YAML that is text or a list, such as "limit:5" without its space.
        if (properties.keySet().stream().anyMatch(name -> root(name).toString().equals("document"))) {
            throw new IllegalArgumentException("a document must map names to values");
        }
        String[] profiles = new Binder(new MapConfigurationPropertySource(properties))
                .bind(ON_PROFILE, String[].class)
                .orElseGet(() -> new String[0]);
        properties.keySet().removeIf(name -> root(name).equals(ConfigurationPropertyName.of(ON_PROFILE)));
        if (profiles.length == 0 || Profiles.of(profiles).matches(origin.profiles()::contains)) {
            override(properties, isForProfile || profiles.length > 0);
        }
    }

    private void override(Map<String, Object> properties, boolean isOverriding) {
        for (String name : properties.keySet()) {
            if (STARTUP_ONLY.matcher(root(name).toString()).matches()) {
                throw new IllegalArgumentException(
                        name + " is not supported here; set it in the application's own files");
            }
        }

        var updates = new LinkedHashMap<String, Object>();
        replaced(merged.keySet(), properties.keySet()).forEach((older, newer) -> {
            if (newer.isPresent()) {
                updates.put(older, properties.get(newer.get()));
            } else {
                merged.remove(older);
            }
        });
        updates.putAll(properties);
        merged.putAll(updates);

        if (isOverriding) {
            overriding.addAll(updates.keySet());
        } else {
            overriding.removeAll(updates.keySet());
        }
    }

    /**
     * Maps each older name that a newer one overrides to that name, or to nothing if a list is involved. As between
     * Spring's own sources, a list is replaced as a whole, and {@code maxSize} overrides {@code max-size}.
     */
    static Map<String, Optional<String>> replaced(Set<String> olderNames, Set<String> newerNames) {
        var newLists = lists(newerNames);
        var oldLists = lists(olderNames);
        var roots = new HashMap<ConfigurationPropertyName, String>();
        for (String name : newerNames) {
            roots.put(ConfigurationPropertyName.adapt(newLists.getOrDefault(name, name), '.'), name);
        }
        var replaced = new HashMap<String, Optional<String>>();
        for (String name : olderNames) {
            String newer = roots.get(ConfigurationPropertyName.adapt(oldLists.getOrDefault(name, name), '.'));
            if (newer != null) {
                boolean isList = oldLists.containsKey(name) || newLists.containsKey(newer);
                replaced.put(name, isList ? Optional.empty() : Optional.of(newer));
            }
        }
        return replaced;
    }

    /** Maps each name in a list to its outermost list. Numeric map keys look like indexes, but do not count up from 0. */
    private static Map<String, String> lists(Set<String> names) {
        var indexes = new HashMap<String, Set<String>>();
        for (String name : names) {
            INDEX.matcher(name)
                    .results()
                    .forEach(it -> indexes.computeIfAbsent(name.substring(0, it.start()), parent -> new TreeSet<>())
                            .add(it.group()));
        }
        indexes.values().removeIf(it -> IntStream.range(0, it.size()).anyMatch(at -> !it.contains("[" + at + "]")));
        var lists = new HashMap<String, String>();
        for (String name : names) {
            INDEX.matcher(name)
                    .results()
                    .map(it -> name.substring(0, it.start()))
                    .filter(indexes::containsKey)
                    .findFirst()
                    .ifPresent(list -> lists.put(name, list));
        }
        return lists;
    }

    private static ConfigurationPropertyName root(String name) {
        return ConfigurationPropertyName.adapt(INDEX.split(name, 2)[0], '.');
    }

    private void naming(String key, Runnable parsing) {
        try {
            parsing.run();
        } catch (RuntimeException error) {
            throw new IllegalArgumentException(origin.prefix() + key + " is invalid: " + error.getMessage(), error);
        }
    }
}
