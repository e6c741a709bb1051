import coracle.client.Config;
import coracle.client.Coracle;
import coracle.client.Message;
import coracle.client.WriteOption;
import java.io.IOException;
import java.time.Duration;

/** A worker that counts the words of one part at a time, and sends the counts to the barrier queue. */
final class Mapper {
    private Mapper() {}

    public static void main(String[] arguments) throws IOException {
        String mode = arguments[1];
        try (var coracle = new Coracle(new Config().url(arguments[0]))) {
            // If this process dies, its task goes to another mapper after three seconds.
            var worker = coracle.queue("tasks")
                    .visibility(Duration.ofSeconds(3))
                    .work(1, task -> {
                        String part = task.headers().get("part");
                        long generation = Long.parseLong(task.headers().get("generation"));
                        if (task.deliveries() > 1) {
                            coracle.counter("repeated-tasks").add(1);
                        }
                        hangIf(mode.equals("hang-before-send"), part);
                        // With its ID and generation, a part counts once, however late it is sent again.
                        coracle.queue("results")
                                .send(
                                        Message.of(Counts.format(Counts.of(task.text())))
                                                .id(part),
                                        WriteOption.generation(generation));
                        hangIf(mode.equals("hang-after-send"), part);
                    });
            // The input ends when the parent process does.
            System.in.readAllBytes();
            worker.close();
        }
    }

    /** Reports the part to the parent process, which then kills this one. */
    private static void hangIf(boolean hangs, String part) throws InterruptedException {
        if (hangs) {
            System.out.println(part);
            Thread.sleep(Long.MAX_VALUE);
        }
    }
}
