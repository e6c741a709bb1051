import coracle.client.Coracle;
import coracle.client.generated.Model;
import java.time.Duration;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;

/** Sends a message, and processes it with a worker. */
final class Queues {
    private Queues() {}

    public static void main(String[] arguments) throws InterruptedException {
        try (var coracle = new Coracle()) {
            var delivered = new LinkedBlockingQueue<String>();
            // docs:begin
            var mail = coracle.queue("mail");
            mail.send("dear ann");
            // A return acknowledges the job, and an exception requeues it. Until then it is renewed.
            try (var worker = mail.work(8, job -> delivered.add(job.text()))) {
                // A service would call worker.join() here.
                Expect.equal("dear ann", delivered.poll(1, TimeUnit.MINUTES));
                worker.stop(Duration.ofSeconds(30));
            }
            // docs:end
            Expect.equal(0L, mail.show().map(Model.Queue::length).orElse(0L));
        }
    }
}
