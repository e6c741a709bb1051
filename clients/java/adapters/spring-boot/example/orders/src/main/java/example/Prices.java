package example;

import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.health.contributor.Health;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.cloud.context.config.annotation.RefreshScope;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

/** Spring creates this bean again when a key under config/shop/ changes. It is also in the readiness group. */
@RefreshScope
@RestController
class Prices implements HealthIndicator {
    private final int price;

    Prices(@Value("${price:10}") int price) {
        this.price = price;
    }

    @GetMapping("/price")
    public String price() {
        return "orders-" + ProcessHandle.current().pid() + " charges " + price;
    }

    @Override
    public Health health() {
        return (price > 0 ? Health.up() : Health.down()).build();
    }
}
