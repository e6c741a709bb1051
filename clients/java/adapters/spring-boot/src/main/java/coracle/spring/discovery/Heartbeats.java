package coracle.spring.discovery;

import coracle.client.Coracle;
import coracle.client.errors.ProblemException;
import coracle.client.generated.Query;
import java.time.Duration;
import java.util.function.Consumer;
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
    /** Only Gateway needs the permission, and the cluster audits each denial. */
    private static final long FIRST_DENIED_MILLIS = 30_000;

    private static final long MAX_DENIED_MILLIS = 600_000;

    /** Waits between attempts. */
    interface Pause {
        void sleep(long millis) throws InterruptedException;
    }

    private final Coracle coracle;
    private final ApplicationEventPublisher events;
    private final Consumer<Boolean> mayList;
    private final Pause pause;
    private volatile @Nullable Thread thread;

    /** Reports to {@code mayList} whether the cluster allows listing the services. */
    Heartbeats(Coracle coracle, ApplicationEventPublisher events, Consumer<Boolean> mayList, Pause pause) {
        this.coracle = coracle;
        this.events = events;
        this.mayList = mayList;
        this.pause = pause;
    }

    @Override
    public void start() {
        var started = Thread.ofPlatform().name("coracle-heartbeats").daemon().unstarted(this::run);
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
        long retryMillis = 0;
        boolean hasListed = false;

        while (thread == Thread.currentThread()) {
            try {
                pause.sleep(retryMillis);
                var page = coracle.api().servicesList(query.limit(1));
                hasListed = true;
                mayList.accept(true);
                query = page.map(it -> new Query().after(it.revision()).waitFor(WAIT))
                        .orElse(query);

                Thread.sleep(SETTLE_MILLIS);
                events.publishEvent(new HeartbeatEvent(this, System.nanoTime()));
                retryMillis = 0;
            } catch (InterruptedException stopped) {
                return;
            } catch (RuntimeException error) {
                int status = error instanceof ProblemException problem ? problem.status() : 0;
                if (status == 403 && isRunning()) {
                    mayList.accept(false);
                }

                if (retryMillis == 0 && status == 403 && !hasListed) {
                    LOG.info("publishing no HeartbeatEvent, because that needs the permission read services/*");
                } else if (retryMillis == 0 && isRunning()) {
                    LOG.warn("cannot announce changes of Coracle's services, and keeps trying: " + error);
                }

                retryMillis = status == 401 || status == 403
                        ? Math.clamp(2 * retryMillis, FIRST_DENIED_MILLIS, MAX_DENIED_MILLIS)
                        : RETRY_MILLIS;
                query = new Query();
            }
        }
    }
}
