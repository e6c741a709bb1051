package example;

import coracle.client.Coracle;
import java.time.Duration;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.client.loadbalancer.LoadBalanced;
import org.springframework.context.annotation.Bean;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.stereotype.Component;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.reactive.function.client.WebClient;
import reactor.core.publisher.Mono;

/** A reactive application that calls the service "orders", and runs a task on only one of its instances. */
@SpringBootApplication
@EnableScheduling
@EnableSchedulerLock(defaultLockAtMostFor = "2h")
public class Inventory {
    public static void main(String[] arguments) {
        SpringApplication.run(Inventory.class, arguments);
    }

    @Bean
    @LoadBalanced
    WebClient.Builder webClient() {
        return WebClient.builder();
    }

    /** Each response names the processes that handled the request. */
    @RestController
    static class Endpoints {
        private final String self = "inventory-" + ProcessHandle.current().pid();
        private final WebClient orders;

        Endpoints(WebClient.Builder http) {
            orders = http.baseUrl("http://orders").build();
        }

        /** The delay stands for work, so that a restart meets requests in flight. */
        @PostMapping("/reserve")
        Mono<String> reserve() {
            return Mono.just(self).delayElement(Duration.ofMillis(100));
        }

        @PostMapping("/restock")
        Mono<String> restock() {
            return orders.post()
                    .uri("/notify")
                    .retrieve()
                    .bodyToMono(String.class)
                    .map(callee -> self + " > " + callee);
        }
    }

    /** Every instance tries every second, and the task runs once per hour. */
    @Component
    static class Stocktaking {
        private final Coracle coracle;

        Stocktaking(Coracle coracle) {
            this.coracle = coracle;
        }

        @Scheduled(fixedDelay = 1000)
        @SchedulerLock(name = "stocktaking", lockAtLeastFor = "1h")
        public void count() {
            coracle.counter("stocktakings").add(1);
        }
    }
}
