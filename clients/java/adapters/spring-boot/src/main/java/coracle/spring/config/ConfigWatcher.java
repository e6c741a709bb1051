package coracle.spring.config;

import coracle.client.Coracle;
import coracle.client.Mirror;
import coracle.spring.config.ConfigImport.Source;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.stream.Stream;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.jspecify.annotations.Nullable;
import org.springframework.boot.context.event.ApplicationStartedEvent;
import org.springframework.context.ApplicationContextInitializer;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.util.ClassUtils;

/** Replaces an application's imported properties when their keys change, and keeps the last good ones otherwise. */
final class ConfigWatcher {
    private static final Log LOG = LogFactory.getLog(ConfigWatcher.class);
    private static final Set<ConfigWatcher> RUNNING = ConcurrentHashMap.newKeySet();
    private static final String KEEPING = "keeping the last good configuration: ";

    /** Runs a watcher for as long as an application with imports runs. */
    static final class Initializer implements ApplicationContextInitializer<ConfigurableApplicationContext> {
        @Override
        public void initialize(ConfigurableApplicationContext context) {
            var sources = context.getEnvironment().getPropertySources().stream()
                    .filter(Source.class::isInstance)
                    .map(Source.class::cast)
                    .toList();
            if (sources.isEmpty()) {
                return;
            }
            var watcher = new ConfigWatcher(context, sources);
            var thread = new Thread(watcher::run, "coracle-config");
            thread.setDaemon(true);
            context.addApplicationListener(event -> {
                if (event instanceof ApplicationStartedEvent started && started.getApplicationContext() == context) {
                    RUNNING.add(watcher);
                    thread.start();
                } else if (event instanceof ContextClosedEvent && event.getSource() == context) {
                    RUNNING.remove(watcher);
                    thread.interrupt();
                }
            });
        }
    }

    private final ConfigurableApplicationContext context;
    private final List<ConfigImport> imports;
    private volatile List<Source> current;
    private boolean isCutOff;

    private ConfigWatcher(ConfigurableApplicationContext context, List<Source> sources) {
        this.context = context;
        imports = sources.stream().map(source -> source.origin).toList();
        current = sources;
    }

    /** Returns the properties of an import that this process already watches. */
    static @Nullable Source current(ConfigImport origin) {
        return RUNNING.stream()
                .flatMap(watcher -> watcher.current.stream())
                .filter(source -> source.origin.equals(origin))
                .findAny()
                .orElse(null);
    }

    private void run() {
        try {
            while (RUNNING.contains(this)) {
                try (var coracle = imports.get(0).connect()) {
                    follow(coracle);
                } catch (RuntimeException | ExecutionException error) {
                    setCutOff(error.toString());
                    Thread.sleep(1000);
                }
            }
        } catch (InterruptedException closing) {
            Thread.currentThread().interrupt();
        }
    }

    /** The mirrors only signal changes, because two of them need not be at the same revision. */
    private void follow(Coracle coracle) throws InterruptedException, ExecutionException {
        var mirrors =
                imports.stream().map(it -> coracle.kv().mirror(it.prefix())).toList();
        while (RUNNING.contains(this)) {
            var changes = mirrors.stream()
                    .map(it -> it.awaitChangeAsync(it.revision()))
                    .toArray(CompletableFuture<?>[]::new);
            try {
                apply(ConfigImport.read(coracle, imports, LOG::warn));
            } catch (IllegalArgumentException invalid) {
                LOG.error(KEEPING + invalid.getMessage());
            }
            var changed = CompletableFuture.anyOf(changes);
            do {
                setCutOff(mirrors.stream().allMatch(Mirror::isConnected) ? null : "the connection is lost");
            } while (!endsSoon(changed));
            Stream.of(changes).forEach(change -> change.cancel(true));
        }
    }

    private static boolean endsSoon(CompletableFuture<?> future) throws InterruptedException, ExecutionException {
        try {
            future.get(1, TimeUnit.SECONDS);
            return true;
        } catch (TimeoutException unchanged) {
            return false;
        }
    }

    private void setCutOff(@Nullable String reason) {
        if (reason != null && !isCutOff && RUNNING.contains(this)) {
            LOG.warn(KEEPING + "cannot read it from Coracle: " + reason);
        } else if (reason == null && isCutOff) {
            LOG.info("following the configuration in Coracle again");
        }
        isCutOff = reason != null;
    }

    private void apply(List<Source> sources) {
        var previous = current;
        var names = new TreeSet<String>();
        for (int at = 0; at < sources.size(); at++) {
            var before = previous.get(at).getSource();
            var after = sources.get(at).getSource();
            Stream.concat(before.keySet().stream(), after.keySet().stream())
                    .filter(name -> !Objects.equals(before.get(name), after.get(name)))
                    .forEach(names::add);
        }
        if (names.isEmpty()) {
            return;
        }
        try {
            install(sources, names);
            LOG.info("refreshed the configuration from Coracle: changed=" + names);
        } catch (RuntimeException rejected) {
            if (RUNNING.contains(this)) {
                LOG.error(KEEPING + "the application rejects the change of " + names, rejected);
                install(previous, names);
            }
        }
    }

    private void install(List<Source> sources, Set<String> names) {
        Runnable replace = () -> {
            current = sources;
            sources.forEach(it -> context.getEnvironment().getPropertySources().replace(it.getName(), it));
        };
        boolean hasCloud = ClassUtils.isPresent(
                "org.springframework.cloud.context.refresh.ContextRefresher", context.getClassLoader());
        if (!hasCloud || !BeanRefresh.after(replace, context, names)) {
            replace.run();
            LOG.warn(
                    "only the Environment has the new configuration; beans need spring-cloud-context with refresh enabled");
        }
    }
}
