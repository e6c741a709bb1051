package application;

import coracle.client.Coracle;
import coracle.client.Registration;
import coracle.client.Worker;
import coracle.client.generated.Model;
import java.time.Duration;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.boot.context.event.ApplicationReadyEvent;
import org.springframework.context.annotation.Bean;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.context.event.EventListener;
import org.springframework.core.env.Environment;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RestController;

/** A web service that takes orders under a lock, ships them in a worker, and registers itself. */
@SpringBootApplication
public class Shop {
    public static void main(String[] arguments) {
        SpringApplication.run(Shop.class, arguments);
    }

    @Bean
    Coracle coracle() {
        return new Coracle();
    }

    /** Ships until the application stops. The order "slow" outlasts it. */
    @Bean
    Worker shipping(Coracle coracle) {
        return coracle.queue("orders").timeLimit(Duration.ofMinutes(5)).work(4, job -> {
            if (job.text().equals("slow")) {
                coracle.counter("started").add(1);
                Thread.sleep(Long.MAX_VALUE);
            }
            coracle.txn().add("shipped", 1).ack(job).commit();
        });
    }

    /** The HTTP interface and its registration. */
    @RestController
    static class Orders {
        private final Coracle coracle;
        private final Environment environment;
        private volatile Registration registration;

        Orders(Coracle coracle, Environment environment) {
            this.coracle = coracle;
            this.environment = environment;
        }

        @EventListener(ApplicationReadyEvent.class)
        void register() {
            int port = environment.getRequiredProperty("local.server.port", Integer.class);
            registration = coracle.service("shop").ttl(Duration.ofMinutes(5)).register("127.0.0.1", port);
        }

        @EventListener(ContextClosedEvent.class)
        void deregister() {
            registration.close();
        }

        /** Only the lock keeps the read and the write together. Spring serializes the client's response type. */
        @PostMapping("/orders")
        Model.QueueSentItem order() {
            return coracle.lock("orders").call(Duration.ofMinutes(1), held -> {
                long count = Long.parseLong(
                        coracle.kv().get("orders").orElseThrow().value().text());
                coracle.kv().put("orders", String.valueOf(count + 1), held.fence());
                return coracle.queue("orders").send("order " + count, held.fence());
            });
        }
    }
}
