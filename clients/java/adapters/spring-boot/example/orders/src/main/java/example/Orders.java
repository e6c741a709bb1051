package example;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.client.loadbalancer.LoadBalanced;
import org.springframework.context.annotation.Bean;
import org.springframework.integration.support.locks.LockRegistry;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.client.RestClient;

/** A servlet application that calls the service "inventory" under a lock. Its code does not mention Coracle. */
@SpringBootApplication
public class Orders {
    public static void main(String[] arguments) {
        SpringApplication.run(Orders.class, arguments);
    }

    @Bean
    @LoadBalanced
    RestClient.Builder restClient() {
        return RestClient.builder();
    }

    /** Each response names the processes that handled the request. */
    @RestController
    static class Endpoints {
        private final String self = "orders-" + ProcessHandle.current().pid();
        private final RestClient inventory;
        private final LockRegistry<?> locks;

        Endpoints(RestClient.Builder http, LockRegistry<?> locks) {
            this.inventory = http.baseUrl("http://inventory").build();
            this.locks = locks;
        }

        @PostMapping("/order")
        String order() throws InterruptedException {
            return locks.executeLocked("stock", () -> self + " > " + reserve());
        }

        private String reserve() {
            return inventory.post().uri("/reserve").retrieve().body(String.class);
        }

        @PostMapping("/notify")
        String notified() {
            return self;
        }
    }
}
