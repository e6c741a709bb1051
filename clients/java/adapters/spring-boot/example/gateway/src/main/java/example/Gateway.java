package example;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;

/** Forwards /SERVICE/PATH to an instance of that service, also if the service appears later. */
@SpringBootApplication(proxyBeanMethods = false)
public final class Gateway {
    private Gateway() {}

    public static void main(String[] arguments) {
        SpringApplication.run(Gateway.class, arguments);
    }
}
