package coracle.conformance;

import static java.nio.charset.StandardCharsets.UTF_8;

import coracle.client.Claim;
import coracle.client.Health;
import coracle.client.Job;
import coracle.client.Message;
import coracle.client.Value;
import coracle.client.generated.Model;
import coracle.client.internal.json.Json;
import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.PrintStream;
import java.time.Duration;
import java.util.Base64;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicLong;

/** One command from the runner, with the state that later commands refer to. */
final class Command {
    private static final PrintStream OUTPUT = new PrintStream(new FileOutputStream(FileDescriptor.out));

    /** The claim, session or registration that the command created. */
    final CompletableFuture<Object> handle = new CompletableFuture<>();

    final CompletableFuture<Void> cancelled = new CompletableFuture<>();
    /** The latest {@code health} command for this registration. */
    volatile Command health;

    private final Map<Long, CompletableFuture<Void>> finished = new ConcurrentHashMap<>();
    private final AtomicLong jobs = new AtomicLong();
    private final Map<String, Object> fields;

    Command(String line) {
        fields = Json.parseObject(line.getBytes(UTF_8)).orElseThrow();
    }

    boolean has(String name) {
        return fields.get(name) != null;
    }

    boolean isFalse(String name) {
        return Boolean.FALSE.equals(fields.get(name));
    }

    String text(String name) {
        return (String) fields.get(name);
    }

    long number(String name) {
        return (Long) fields.get(name);
    }

    Duration millis(String name) {
        return Duration.ofMillis(number(name));
    }

    Value value() {
        return Value.of(Base64.getDecoder().decode(text("value")), text("content_type"));
    }

    Message message() {
        Message message = Message.of(value());
        for (var header : ((Map<?, ?>) fields.getOrDefault("headers", Map.of())).entrySet()) {
            message = message.header((String) header.getKey(), (String) header.getValue());
        }
        return has("priority") ? message.priority((int) number("priority")) : message;
    }

    Health probe() throws InterruptedException {
        Command latest = health;
        return switch (latest == null ? "critical" : latest.text("result")) {
            case "passing" -> Health.passing();
            case "warning" -> Health.warning(latest.text("note"));
            case "hang" -> {
                Thread.sleep(Long.MAX_VALUE);
                yield Health.passing();
            }
            default -> throw new IllegalStateException(latest == null ? "not yet" : latest.text("note"));
        };
    }

    /** Completes with the {@code finish} of a job, or of the block for job 0. */
    CompletableFuture<Void> finished(long job) {
        return finished.computeIfAbsent(job, number -> new CompletableFuture<>());
    }

    /** Reports a job, and returns its number. */
    long announce(Job<?> job) {
        synchronized (jobs) {
            long number = jobs.incrementAndGet();
            var fields = new HashMap<>(with(job.value(), "job", number, "headers", job.headers()));
            if (job.message() instanceof Model.QueueMessage message) {
                fields.putAll(countItems(message.items()));
            }
            emit("job", fields);
            return number;
        }
    }

    static Map<String, Object> countItems(List<Model.QueueMessage> items) {
        long bytes =
                items.stream().mapToLong(item -> item.value().bytes().length).sum();
        return Map.of("items", items.size(), "item_bytes", bytes);
    }

    void announce(Claim held) {
        handle.complete(held);
        emit("acquired", Map.of("token", held.token(), "session", held.session().id()));
    }

    void emit(String event, Map<String, ?> details) {
        var line = new HashMap<String, Object>(details);
        line.put("id", number("id"));
        line.put("event", event);
        print(line);
    }

    void reply(String outcome, Map<String, ?> details) {
        print(Map.of("id", number("id"), outcome, details));
    }

    /** Builds an object from a value, if there is one, and pairs of names and contents. */
    static Map<String, Object> with(Value value, Object... pairs) {
        var object = new HashMap<String, Object>();
        if (value != null) {
            object.put("value", Base64.getEncoder().encodeToString(value.bytes()));
            object.put("content_type", value.contentType());
        }
        for (int index = 0; index < pairs.length; index += 2) {
            object.put((String) pairs[index], pairs[index + 1]);
        }
        return object;
    }

    static synchronized void print(Map<String, ?> line) {
        OUTPUT.writeBytes(Json.write(line));
        OUTPUT.write('\n');
        OUTPUT.flush();
    }
}
