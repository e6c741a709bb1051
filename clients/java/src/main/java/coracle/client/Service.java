package coracle.client;

import static coracle.client.internal.concurrent.Blocking.await;

import coracle.client.generated.ErrorCode;
import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.client.internal.Arguments;
import coracle.client.internal.Context;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.json.Text;
import coracle.client.internal.transport.Call;
import java.time.Duration;
import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;

/** A service in the registry: its instances register themselves, and its callers pick one. */
public final class Service {
    private final Context context;
    private final String name;
    private final String path;
    private final Duration ttl;
    private final Duration linger;
    private final Map<String, Object> filters;
    private final @Nullable HealthCheck check;

    Service(Context context, String name) {
        this(context, name, Session.DEFAULT_TTL, Duration.ofSeconds(1), Map.of(), null);
    }

    private Service(
            Context context,
            String name,
            Duration ttl,
            Duration linger,
            Map<String, Object> filters,
            @Nullable HealthCheck check) {
        this.context = context;
        this.name = name;
        path = "/v1/services/" + Text.segment(name);
        this.ttl = ttl;
        this.linger = linger;
        this.filters = filters;
        this.check = check;
    }

    /** Sets how long a crashed instance can still be picked, 15 s by default. */
    public Service ttl(Duration duration) {
        return new Service(context, name, Durations.positive("the TTL", duration), linger, filters, check);
    }

    /** Sets how long closing a registration waits for callers to notice, 1 s by default. */
    public Service linger(Duration duration) {
        return new Service(context, name, ttl, Durations.checked("the linger time", duration), filters, check);
    }

    /** Lets a health check decide the status of the instances that {@link #register} registers. */
    public Service check(HealthCheck healthCheck) {
        return new Service(context, name, ttl, linger, filters, Arguments.required("the health check", healthCheck));
    }

    /** Restricts {@link #resolver}, {@link #instances} and {@link #watch} to instances that have all these tags. */
    public Service tagged(String... required) {
        var checked = Arrays.stream(Arguments.required("the tags", required)).map(tag -> Text.checked("a tag", tag));
        return where("tag", checked.toList());
    }

    /** Like {@link #tagged}, for the instances in this zone. It does not affect {@link #register}. */
    public Service zone(String zone) {
        return where("zone", Text.checked("the zone", zone));
    }

    /** Like {@link #tagged}, for the instances with this version. It does not affect {@link #register}. */
    public Service version(String version) {
        return where("version", Text.checked("the version", version));
    }

    /** Like {@link #tagged}, for the instances whose metadata has this entry. It can be repeated with other names. */
    public Service meta(String name, String value) {
        var entries = new LinkedHashMap<Object, Object>();
        if (filters.get("meta") instanceof Map<?, ?> earlier) {
            entries.putAll(earlier);
        }
        entries.put(Text.checked("the metadata's name", name), Text.checked("the metadata's value", value));
        return where("meta", entries);
    }

    private Service where(String parameter, Object value) {
        var changed = new LinkedHashMap<>(filters);
        changed.put(parameter, value);
        return new Service(context, name, ttl, linger, changed, check);
    }

    /** Registers an instance with a random ID. Without a {@link #check}, call this once the port is listening. */
    public Registration register(String address, int port) {
        return await(() -> async().register(address, port));
    }

    /** Registers an instance. It replaces any instance with the same ID. */
    public Registration register(String id, Requests.Registration instance) {
        return await(() -> async().register(id, instance));
    }

    /** Loads the healthy instances into a local copy that stays current. */
    public Resolver resolver() {
        return await(() -> async().resolver());
    }

    /** Reads all instances, healthy or not. */
    public List<Model.Instance> instances() {
        return await(() -> async().instances());
    }

    /** Reports the outcome of a call to an instance. Repeated errors eject it for all callers. */
    public void report(Model.Instance instance, boolean succeeded) {
        await(() -> async().report(instance, succeeded));
    }

    /** Asks an instance to shut down. It is no longer picked, and is removed after {@code deadline}. */
    public Model.Instance drain(String id, Duration deadline) {
        return await(() -> async().drain(id, deadline));
    }

    /** Changes the settings that are set in {@code config}, and keeps all others. */
    public Model.Service configure(Requests.ServiceConfig config) {
        return await(() -> async().configure(config));
    }

    /**
     * Like {@link #configure}, but first returns the named settings, such as {@code "strategy"}, to their defaults.
     * {@code "all"} names every setting.
     */
    public Model.Service resetConfig(List<String> names, Requests.ServiceConfig config) {
        return await(() -> async().resetConfig(names, config));
    }

    public Watch<Update<Model.Instance>> watch(WatchOption... options) {
        return ChangeFrames.watch(context, this::read, Model.Instance::fromJson, options);
    }

    public Async async() {
        return new Async();
    }

    private Call read() {
        return Call.get(path).queries(filters);
    }

    /** The same calls, returning futures. */
    public final class Async {
        private Async() {}

        public CompletableFuture<Registration> register(String address, int port) {
            var instance = new Requests.Registration()
                    .address(Text.checked("the address", address))
                    .port(port);
            return context.start(
                    prepare(UUID.randomUUID().toString(), instance).standBy()::start, Registration::deregister);
        }

        public CompletableFuture<Registration> register(String id, Requests.Registration instance) {
            return context.start(prepare(id, instance)::start, Registration::deregister);
        }

        private Registration prepare(String id, Requests.Registration instance) {
            return new Registration(context, name, id, instance, ttl, linger, check);
        }

        public CompletableFuture<Resolver> resolver() {
            return context.start(
                    cancellation -> new Resolver(context, Service.this::read).start(cancellation), Resolver::close);
        }

        public CompletableFuture<List<Model.Instance>> instances() {
            return context.start(cancellation -> context.sendUnless(read(), cancellation, ErrorCode.SERVICE_NOT_FOUND)
                    .thenApply(response -> response.map(found -> found.decode(Model.ServiceInstances::fromJson)
                                    .items())
                            .orElse(List.of())));
        }

        public CompletableFuture<Void> report(Model.Instance instance, boolean succeeded) {
            return context.run(Call.post(path + "/instances/"
                            + Text.segment(
                                    Arguments.required("the instance", instance).id()) + "/report")
                    .query("generation", instance.generation())
                    .query("result", succeeded ? "ok" : "error"));
        }

        public CompletableFuture<Model.Instance> drain(String id, Duration deadline) {
            return context.call(
                    Call.post(path + "/instances/" + Text.segment(id) + "/drain")
                            .required("deadline", deadline),
                    Model.Instance::fromJson);
        }

        public CompletableFuture<Model.Service> configure(Requests.ServiceConfig config) {
            return resetConfig(List.of(), config);
        }

        public CompletableFuture<Model.Service> resetConfig(List<String> names, Requests.ServiceConfig config) {
            return context.call(Call.settings(path, names, config), Model.Service::fromJson);
        }
    }
}
