package coracle.spring.health;

import coracle.client.Coracle;
import coracle.client.generated.Query;
import java.time.Duration;
import org.springframework.boot.health.contributor.AbstractHealthIndicator;
import org.springframework.boot.health.contributor.Health;

/** Reports UP if the cluster accepts the client's credentials and has a leader with a majority. */
public final class CoracleHealthIndicator extends AbstractHealthIndicator {
    private final Coracle coracle;

    public CoracleHealthIndicator(Coracle coracle, Duration timeout) {
        super("the Coracle health check failed");
        this.coracle = coracle.withTimeout(timeout);
    }

    @Override
    protected void doHealthCheck(Health.Builder health) {
        // This read is linearizable, and needs no permission.
        var page = coracle.api().sessionsList(new Query().limit(1)).orElseThrow();
        health.up().withDetail("revision", page.revision());
    }
}
