package coracle.spring.discovery;

import coracle.client.Coracle;
import coracle.client.generated.Query;
import java.time.Duration;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.jspecify.annotations.Nullable;
import org.springframework.cloud.client.discovery.event.HeartbeatEvent;
import org.springframework.context.ApplicationEventPublisher;
import org.springframework.context.SmartLifecycle;

/** Publishes a {@link HeartbeatEvent} when a service changes, on which Spring Cloud Gateway rebuilds its routes. */
final class Heartbeats implements SmartLifecycle {
    private static final Log LOG = LogFactory.getLog(Heartbeats.class);
    /** An event also follows a wait without a change, in case a local copy was behind at the last one. */
    private static final Duration WAIT = Duration.ofSeconds(30);
    /** Lets the local copies catch up, and limits the rate of events. */
    private static final long SETTLE_MILLIS = 500;

    private static final long RETRY_MILLIS = 5000;

    private final Coracle coracle;
    private final ApplicationEventPublisher events;
    private volatile @Nullable Thread thread;

    Heartbeats(Coracle coracle, ApplicationEventPublisher events) {
        this.coracle = coracle;
        this.events = events;
    }

    @Override
    public void start() {
        var started = new Thread(this::run, "coracle-heartbeats");
        started.setDaemon(true);
        thread = started;
        started.start();
    }

    @Override
    public void stop() {
        var stopped = thread;
        thread = null;
        if (stopped != null) {
            stopped.interrupt();
        }
    }

    @Override
    public boolean isRunning() {
        return thread != null;
    }

    private void run() {
        var query = new Query();
        boolean hasFailed = false;
        while (thread == Thread.currentThread()) {
            try {
                Thread.sleep(hasFailed ? RETRY_MILLIS : 0);
                var page = coracle.api().servicesList(query.limit(1));
                query = page.map(it -> new Query().after(it.revision()).waitFor(WAIT))
                        .orElse(query);
                Thread.sleep(SETTLE_MILLIS);
                events.publishEvent(new HeartbeatEvent(this, System.nanoTime()));
                hasFailed = false;
            } catch (InterruptedException stopped) {
                return;
            } catch (RuntimeException error) {
                if (!hasFailed && isRunning()) {
                    LOG.warn("cannot announce changes of Coracle's services, and keeps trying: " + error);
                }
                hasFailed = true;
                query = new Query();
            }
        }
    }
}
