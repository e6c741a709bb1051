package coracle.spring.config;

import coracle.client.Coracle;
import coracle.client.Mirror;
import coracle.spring.CoracleProperties;
import coracle.spring.config.ConfigImport.Keys;
import coracle.spring.config.ConfigImport.Source;
import java.util.HashMap;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.Function;
import java.util.stream.Stream;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.jspecify.annotations.Nullable;
import org.springframework.boot.context.event.ApplicationStartedEvent;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.core.env.MapPropertySource;
import org.springframework.util.ClassUtils;

/** Replaces an application's imported properties when their keys change, and keeps the last good ones otherwise. */
final class ConfigWatcher {
    private static final Log LOG = LogFactory.getLog(ConfigWatcher.class);
    private static final Set<ConfigWatcher> RUNNING = ConcurrentHashMap.newKeySet();
    private static final String KEEPING = "keeping the last good configuration: ";

    private final ConfigurableApplicationContext context;
    private final ImportedEnvironment environment;
    private final List<ConfigImport> imports;
    private final @Nullable BeanRefresh beans;
    private List<Keys> lastRead = List.of();
    private boolean isCutOff;

    private ConfigWatcher(ConfigurableApplicationContext context, ImportedEnvironment environment) {
        this.context = context;
        this.environment = environment;
        imports = environment.sources().stream().map(source -> source.origin).toList();
        boolean hasCloud = ClassUtils.isPresent(
                "org.springframework.cloud.context.refresh.ContextRefresher", context.getClassLoader());
        beans = hasCloud ? BeanRefresh.attach(context) : null;
    }

    /** Runs a watcher for as long as the application runs. The context must not have created its beans yet. */
    static void attach(ConfigurableApplicationContext context, ImportedEnvironment environment) {
        var watcher = new ConfigWatcher(context, environment);
        var thread = Thread.ofPlatform().name("coracle-config").daemon().unstarted(watcher::run);
        var beans = context.getBeanFactory();
        beans.registerSingleton(
                "coracleClusterCheck", new ClusterCheck(watcher.imports, beans.getBeanProvider(Coracle.class)));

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

    /** Returns the properties of an import that this process already watches. */
    static @Nullable Source current(ConfigImport origin) {
        return RUNNING.stream()
                .flatMap(watcher -> watcher.environment.sources().stream())
                .filter(source -> source.origin.equals(origin))
                .findAny()
                .orElse(null);
    }

    private void run() {
        try {
            while (RUNNING.contains(this)) {
                try {
                    connectAndFollow();
                } catch (RuntimeException | ExecutionException error) {
                    setCutOff(error.toString());
                    Thread.sleep(1000);
                }
            }
        } catch (InterruptedException closing) {
            Thread.currentThread().interrupt();
        }
    }

    /** Imports from different files can have different settings, and a restart would read each with its own. */
    private void connectAndFollow() throws InterruptedException, ExecutionException {
        var clients = new HashMap<CoracleProperties, Coracle>();
        try {
            follow(it -> clients.computeIfAbsent(it.settings(), settings -> it.connect()));
        } finally {
            clients.values().forEach(Coracle::close);
        }
    }

    /** The mirrors only signal changes, because two of them need not be at the same revision. */
    private void follow(Function<ConfigImport, Coracle> clients) throws InterruptedException, ExecutionException {
        var mirrors = imports.stream()
                .map(it -> clients.apply(it).kv().mirror(it.prefix()))
                .toList();

        while (RUNNING.contains(this)) {
            var changes = mirrors.stream()
                    .map(it -> it.awaitChangeAsync(it.revision()))
                    .toArray(CompletableFuture<?>[]::new);
            update(ConfigImport.read(clients, imports));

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

    /** A read can be ahead of a mirror, whose signal must not make the application try a rejected value again. */
    private void update(List<Keys> keys) {
        if (keys.equals(lastRead)) {
            return;
        }

        try {
            apply(ConfigImport.rank(keys.stream().map(it -> it.parse(LOG::warn)).toList()));
        } catch (IllegalArgumentException invalid) {
            LOG.error(KEEPING + invalid.getMessage());
        }
        lastRead = keys;
    }

    private void apply(List<Source> sources) {
        var previous = environment.sources();
        var names = new TreeSet<String>();
        for (int at = 0; at < sources.size(); at++) {
            addChanges(previous.get(at), sources.get(at), names);
            addChanges(previous.get(at).overrides, sources.get(at).overrides, names);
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
                if (environment.sources() != previous) {
                    install(previous, names);
                }
            }
        }
    }

    private static void addChanges(MapPropertySource before, MapPropertySource after, Set<String> names) {
        Stream.concat(before.getSource().keySet().stream(), after.getSource().keySet().stream())
                .filter(name -> !Objects.equals(before.getProperty(name), after.getProperty(name)))
                .forEach(names::add);
    }

    private void install(List<Source> sources, Set<String> names) {
        Runnable replace = () -> environment.replace(sources);
        if (beans == null || !beans.after(replace, names)) {
            replace.run();
            LOG.warn(
                    "only the Environment has the new configuration; beans need spring-cloud-context with refresh enabled");
        }
    }
}
