import coracle.client.Coracle;
import coracle.client.Message;
import coracle.client.Queue;
import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.client.testing.TestServer;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import java.util.TreeMap;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import java.util.stream.IntStream;

/** Counts words with mapper processes and a reducer, kills two mappers in the middle, and checks the result. */
final class MapReduce {
    private static final int PARTS = 12;
    private static final int WORDS_PER_PART = 2000;
    private static final List<String> WORDS = List.of("raft", "lock", "queue", "fence", "watch", "session", "topic");
    private static final Duration PATIENCE = Duration.ofMinutes(2);

    private MapReduce() {}

    public static void main(String[] arguments) throws IOException {
        var mappers = new ArrayList<Process>();
        try (var server = TestServer.start();
                var coracle = server.newClient()) {
            List<String> parts =
                    IntStream.range(0, PARTS).mapToObj(MapReduce::text).toList();
            submit(coracle, parts);

            // Each of these mappers hangs with its first task, before or after it has sent the result.
            for (String mode : List.of("hang-after-send", "hang-before-send")) {
                Process mapper = startMapper(server, mode);
                mappers.add(mapper);
                System.out.println("a mapper is at " + mapper.inputReader().readLine() + " (" + mode + ")");
            }
            System.out.println("killing both, and starting two others");
            mappers.forEach(Process::destroyForcibly);
            mappers.add(startMapper(server, "work"));
            mappers.add(startMapper(server, "work"));

            reduce(coracle);
            awaitEmpty(coracle.queue("tasks"));
            verify(coracle, parts);
            System.out.println("PASS");
        } catch (RuntimeException error) {
            System.out.println("FAIL");
            throw error;
        } finally {
            mappers.forEach(Process::destroyForcibly);
        }
    }

    /** Creates the barrier queue for the results, and one task per part. */
    private static void submit(Coracle coracle, List<String> parts) {
        var ids = IntStream.range(0, parts.size())
                .mapToObj(index -> "part-" + index)
                .toList();
        var barrier = new Requests.QueueBarrier().contains(ids).delivery("batch");
        var config = new Requests.QueueConfig().kind("barrier").barrier(barrier);
        var results = coracle.queue("results").configure(config);
        String generation = String.valueOf(results.filling().generation());
        var tasks = IntStream.range(0, parts.size())
                .mapToObj(index -> Message.of(parts.get(index))
                        .header("part", ids.get(index))
                        .header("generation", generation));
        coracle.queue("tasks").sendAll(tasks.toList());
    }

    /** Waits for the results of all parts, and adds them up. */
    private static void reduce(Coracle coracle) {
        var results = coracle.queue("results");
        var batches = results.receive(1, PATIENCE);
        require(!batches.isEmpty(), "the results did not arrive: " + results.show());
        try (var batch = batches.get(0)) {
            var parts = results.items(batch);
            require(parts.size() == PARTS, "the batch has " + parts.size() + " parts");
            var totals = new TreeMap<String, Long>();
            for (var part : parts) {
                Counts.parse(part.value().text()).forEach((word, count) -> totals.merge(word, count, Long::sum));
            }
            // Storing the totals and acknowledging the batch is atomic, so a crash cannot make it count twice.
            coracle.txn().put("totals", Counts.format(totals)).ack(batch).commit();
        }
    }

    /** Waits until the repeated tasks are done too. */
    private static void awaitEmpty(Queue tasks) {
        try (var changes = tasks.watch()) {
            while (tasks.show().map(Model.Queue::length).orElse(0L) > 0) {
                changes.nextAsync()
                        .orTimeout(PATIENCE.toSeconds(), TimeUnit.SECONDS)
                        .join();
            }
        }
    }

    private static void verify(Coracle coracle, List<String> parts) {
        var totals = Counts.parse(coracle.kv().getText("totals").orElseThrow());
        System.out.println("totals: " + totals);
        require(totals.equals(Counts.of(String.join(" ", parts))), "the totals differ from a count in one process");
        require(coracle.counter("repeated-tasks").get() >= 2, "the killed mappers' tasks were not delivered again");
    }

    private static void require(boolean condition, String failure) {
        if (!condition) {
            throw new IllegalStateException(failure);
        }
    }

    private static String text(int seed) {
        return new Random(seed)
                .ints(WORDS_PER_PART, 0, WORDS.size())
                .mapToObj(WORDS::get)
                .collect(Collectors.joining(" "));
    }

    private static Process startMapper(TestServer server, String mode) throws IOException {
        String java = ProcessHandle.current().info().command().orElse("java");
        var command = new ProcessBuilder(
                java,
                "-XX:TieredStopAtLevel=1",
                "-XX:+UseSerialGC",
                "-cp",
                System.getProperty("java.class.path"),
                "Mapper",
                server.url(),
                mode);
        return command.redirectError(ProcessBuilder.Redirect.INHERIT).start();
    }
}
