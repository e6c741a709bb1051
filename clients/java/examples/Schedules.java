import coracle.client.Coracle;
import coracle.client.generated.Requests;
import java.time.Duration;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;

/** Schedules a nightly report, triggers it, and works on the run. */
final class Schedules {
    private Schedules() {}

    public static void main(String[] arguments) throws InterruptedException {
        try (var coracle = new Coracle()) {
            var reports = new LinkedBlockingQueue<String>();
            // docs:begin
            var nightly = coracle.schedule("nightly");
            // Every instance can do this.
            nightly.configure(new Requests.ScheduleConfig().cron("12 3 * * *").zone("Europe/Berlin"));
            var run = nightly.trigger().run(); // Also run it now.

            // One worker gets each run. A retry has the same ID.
            var runs = nightly.queue();
            try (var worker = runs.work(1, job -> reports.add(job.headers().get("schedule-run")))) {
                // A service would call worker.join() here.
                Expect.equal(run.id(), reports.poll(1, TimeUnit.MINUTES));
                worker.stop(Duration.ofSeconds(30));
            }
            // docs:end
        }
    }
}
