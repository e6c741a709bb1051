package coracle.conformance;

import coracle.client.Claim;
import coracle.client.Claimable;
import coracle.client.Config;
import coracle.client.Coracle;
import coracle.client.HealthCheck;
import coracle.client.Inbox;
import coracle.client.Kv;
import coracle.client.Mirror;
import coracle.client.Registration;
import coracle.client.Resolver;
import coracle.client.Service;
import coracle.client.Session;
import coracle.client.TopicUpdate;
import coracle.client.Update;
import coracle.client.Watch;
import coracle.client.WatchOption;
import coracle.client.Worker;
import coracle.client.WriteOption;
import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** Turns commands into calls. The subclasses make those calls in which the client's two APIs differ. */
abstract class Commands {
    private static final Map<String, Object> OK = Map.of();

    volatile Coracle client;
    private final Map<Long, Command> byId = new ConcurrentHashMap<>();
    private final Map<String, Resolver> resolvers = new ConcurrentHashMap<>();
    private final Map<String, Mirror> mirrors = new ConcurrentHashMap<>();

    /** Makes a call with the API under test. */
    abstract <T> T call(Supplier<T> blocking, Supplier<CompletableFuture<T>> async);

    /** Makes a call, and gives up after {@code deadline}. */
    abstract <T> T call(Duration deadline, Supplier<T> blocking, Supplier<CompletableFuture<T>> async);

    abstract void hold(Command command, Claimable<?> claimable);

    abstract Worker work(Command command, Inbox<?, ?> inbox);

    abstract <U> void follow(Command command, Watch<U> watch, Consumer<U> action);

    final void remember(Command command) {
        byId.put(command.number("id"), command);
    }

    final Map<String, ?> run(Command command) {
        switch (command.text("op")) {
            case "connect" ->
                client = new Coracle(Config.fromEnvironment().combineSends(!command.isFalse("combine_sends")));
            case "close" -> client.close();
            case "cancel" -> target(command).cancelled.complete(null);
            case "close_session" -> handle(command, "target", Session.class).close();
            case "hold" -> hold(command, claimable(command));
            case "check" -> handle(command, "target", Claim.class).check();
            case "finish" -> finish(command);
            case "send" -> {
                var queue = traced(command).queue(command.text("queue"));
                WriteOption[] options = command.has("idempotency_key")
                        ? new WriteOption[] {WriteOption.idempotencyKey(command.text("idempotency_key"))}
                        : new WriteOption[0];
                call(
                        () -> queue.send(command.message(), options),
                        () -> queue.async().send(command.message(), options));
            }
            case "work" -> runWorker(command);
            case "register" -> command.handle.complete(register(command));
            case "update" -> {
                var registration = handle(command, "target", Registration.class);
                registration.setStatus(
                        Registration.Status.valueOf(command.text("status").toUpperCase(Locale.ROOT)),
                        command.has("note") ? command.text("note") : "");
                registration.setWeight((int) command.number("weight"));
            }
            case "health" -> target(command).health = command;
            case "deregister" -> handle(command, "target", Registration.class).close();
            case "watch" ->
                follow(
                        command,
                        client.kv().watchPrefix(command.text("prefix"), watchOptions(command)),
                        update -> report(command, update));
            case "subscribe" ->
                follow(
                        command,
                        client.topic(command.text("topic")).subscribe(watchOptions(command, WatchOption.fromFirst())),
                        update -> report(command, update));
            default -> {
                return query(command);
            }
        }
        return OK;
    }

    private Map<String, ?> query(Command command) {
        String prefix = command.text("prefix");
        return switch (command.text("op")) {
            case "describe" -> Map.of("text", client + " " + Config.fromEnvironment());
            case "put" -> Map.of("revision", put(command).revision());
            case "get" ->
                get(command)
                        .map(entry -> Command.with(entry.value(), "found", true, "revision", entry.modRevision()))
                        .orElse(Map.of("found", false));
            case "list" ->
                Map.of(
                        "items",
                        items(call(
                                () -> client.kv().list(prefix),
                                () -> client.async().kv().list(prefix))));
            case "add" -> {
                var counter = client.counter(command.text("name"));
                yield Map.of(
                        "value",
                        call(() -> counter.add(1), () -> counter.async().add(1)).value());
            }
            case "broadcast" -> broadcast(command);
            case "session" -> {
                Duration ttl = command.millis("ttl_ms");
                Session session =
                        call(() -> client.session(ttl), () -> client.async().session(ttl));
                command.handle.complete(session);
                yield Map.of("session", session.id());
            }
            case "state" ->
                Map.of(
                        "state",
                        handle(command, "target", Session.class).state().name().toLowerCase(Locale.ROOT));
            case "pick" -> Collections.singletonMap("instance", pick(command).orElse(null));
            case "picks" ->
                Map.of(
                        "counts",
                        Stream.generate(() -> pick(command))
                                .limit(command.number("count"))
                                .flatMap(Optional::stream)
                                .collect(Collectors.groupingBy(id -> id, Collectors.counting())));
            case "first_picks" ->
                Map.of(
                        "counts",
                        Stream.generate(() -> firstPick(command.text("service")))
                                .limit(command.number("count"))
                                .collect(Collectors.groupingBy(id -> id, Collectors.counting())));
            case "mirror" -> {
                var mirror = mirrors.computeIfAbsent(
                        prefix,
                        name -> call(
                                () -> client.kv().mirror(name),
                                () -> client.async().kv().mirror(name)));
                yield Map.of("keys", mirror.snapshot().keySet(), "connected", mirror.isConnected());
            }
            default -> throw new IllegalArgumentException("unknown command " + command.text("op"));
        };
    }

    private Map<String, ?> broadcast(Command command) {
        var queue = client.queue(command.text("queue"));
        var received = call(
                        () -> queue.receiveBroadcast(0, Duration.ZERO),
                        () -> queue.async().receiveBroadcast(0, Duration.ZERO))
                .orElseThrow();
        var result = new HashMap<>(Command.countItems(received.items()));
        result.put("generation", received.generation());
        return result;
    }

    private Optional<Model.Entry> get(Command command) {
        Supplier<Optional<Model.Entry>> blocking = () -> client.kv().get(command.text("key"));
        Supplier<CompletableFuture<Optional<Model.Entry>>> async =
                () -> client.async().kv().get(command.text("key"));
        return command.has("deadline_ms")
                ? call(command.millis("deadline_ms"), blocking, async)
                : call(blocking, async);
    }

    private Optional<String> pick(Command command) {
        return resolvers
                .computeIfAbsent(
                        command.text("service"),
                        name -> call(
                                client.service(name)::resolver, client.async().service(name)::resolver))
                .pick()
                .map(Model.Instance::id);
    }

    private String firstPick(String service) {
        try (var resolver =
                call(client.service(service)::resolver, client.async().service(service)::resolver)) {
            return resolver.pick().orElseThrow().id();
        }
    }

    private Command target(Command command) {
        return byId.get(command.number("target"));
    }

    private <T> T handle(Command command, String field, Class<T> type) {
        return type.cast(byId.get(command.number(field)).handle.join());
    }

    private Model.Put put(Command command) {
        var given = new ArrayList<WriteOption>();
        if (command.has("if_match")) {
            given.add(WriteOption.ifMatch(command.number("if_match")));
        }
        if (command.has("fence")) {
            given.add(handle(command, "fence", Claim.class).fence());
        }
        WriteOption[] options = given.toArray(new WriteOption[0]);
        Kv kv = traced(command).kv();
        return call(
                () -> kv.put(command.text("key"), command.value(), options),
                () -> kv.async().put(command.text("key"), command.value(), options));
    }

    private Coracle traced(Command command) {
        return command.has("traceparent") ? client.withTraceparent(command.text("traceparent")) : client;
    }

    private Claimable<?> claimable(Command command) {
        String name = command.text("name");
        return switch (command.text("kind")) {
            case "lock" ->
                configured(
                        command,
                        command.has("within")
                                ? client.lock(name).within(handle(command, "within", Claim.class))
                                : client.lock(name));
            case "semaphore" -> configured(command, client.semaphore(name).limit(1));
            default -> configured(command, client.election(name).value("driver"));
        };
    }

    private <S extends Claimable<S>> S configured(Command command, S claimable) {
        S timed = command.has("ttl_ms") ? claimable.ttl(command.millis("ttl_ms")) : claimable;
        return command.has("session") ? timed.session(handle(command, "session", Session.class)) : timed;
    }

    private void finish(Command command) {
        var finished = target(command).finished(command.has("job") ? command.number("job") : 0);
        if (command.has("error")) {
            finished.completeExceptionally(new IllegalStateException(command.text("error")));
        } else {
            finished.complete(null);
        }
    }

    void writeResult(Command command) {
        if (command.has("key")) {
            try {
                put(command);
            } catch (RuntimeException cause) {
                throw new IllegalStateException("no result", cause);
            }
        }
    }

    private void runWorker(Command command) {
        Inbox<?, ?> inbox = command.has("queue")
                ? client.queue(command.text("queue"))
                : client.topic(command.text("topic")).subscription(command.text("subscription"));
        if (command.has("time_limit_ms")) {
            inbox = (Inbox<?, ?>) inbox.timeLimit(command.millis("time_limit_ms"));
        }
        Worker worker = work(
                command,
                command.has("visibility_ms") ? (Inbox<?, ?>) inbox.visibility(command.millis("visibility_ms")) : inbox);
        command.cancelled.thenRun(worker::closeAsync);
        worker.join();
    }

    private Registration register(Command command) {
        Service plain = client.service(command.text("service")).ttl(command.millis("ttl_ms"));
        Service service = command.has("check_ms")
                ? plain.check(HealthCheck.of(command::probe)
                        .interval(command.millis("check_ms"))
                        .timeout(command.millis("check_ms").multipliedBy(10)))
                : plain;
        var instance = new Requests.Registration().address("127.0.0.1").port(command.number("port"));
        Registration registered = call(
                () -> service.register(command.text("instance"), instance),
                () -> service.async().register(command.text("instance"), instance));
        return command.has("stand_by") ? registered.standBy() : registered;
    }

    private static WatchOption[] watchOptions(Command command, WatchOption... fixed) {
        var options = new ArrayList<>(List.of(fixed));
        if (command.has("heartbeat_ms")) {
            options.add(WatchOption.heartbeat(command.millis("heartbeat_ms")));
        }
        if (command.has("after")) {
            options.add(WatchOption.after(command.number("after")));
        }
        return options.toArray(new WatchOption[0]);
    }

    private static List<Map<String, Object>> items(List<Model.Entry> entries) {
        return entries.stream()
                .map(entry -> Command.with(entry.value(), "key", entry.key()))
                .toList();
    }

    private static void report(Command command, Update<Model.Entry> update) {
        if (update instanceof Update.Snapshot<Model.Entry> snapshot) {
            command.emit("snapshot", Map.of("items", items(snapshot.items())));
        } else if (update instanceof Update.Change<Model.Entry> change) {
            var events = change.events().stream()
                    .map(event -> Command.with(event.value(), "op", event.op(), "key", event.key()));
            command.emit("change", Map.of("revision", change.revision(), "events", events.toList()));
        } else if (update instanceof Update.Gap) {
            command.emit("gap", OK);
        }
    }

    private static void report(Command command, TopicUpdate update) {
        if (update instanceof TopicUpdate.Messages batch) {
            for (var message : batch.messages()) {
                command.emit(
                        "message",
                        Command.with(
                                message.value(),
                                "topic",
                                message.topic(),
                                "seq",
                                message.seq(),
                                "headers",
                                message.headers()));
            }
        } else if (update instanceof TopicUpdate.Gap) {
            command.emit("gap", OK);
        }
    }
}
