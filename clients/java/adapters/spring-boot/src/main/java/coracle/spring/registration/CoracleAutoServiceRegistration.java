package coracle.spring.registration;

import coracle.client.Registration.Status;
import coracle.client.errors.CoracleException;
import java.util.List;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.jspecify.annotations.Nullable;
import org.springframework.boot.availability.AvailabilityChangeEvent;
import org.springframework.boot.availability.ReadinessState;
import org.springframework.cloud.client.discovery.event.InstancePreRegisteredEvent;
import org.springframework.cloud.client.discovery.event.InstanceRegisteredEvent;
import org.springframework.cloud.client.serviceregistry.AutoServiceRegistration;
import org.springframework.cloud.client.serviceregistry.RegistrationLifecycle;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ApplicationListener;
import org.springframework.context.SmartLifecycle;

/**
 * Keeps the application registered while its port is open, with its readiness as its status.
 *
 * <p>The default lifecycle phase starts after the web server, and stops before its graceful shutdown. Spring Cloud's
 * base class is not used, because it deregisters when beans are destroyed, and by then the port is closed.
 */
public final class CoracleAutoServiceRegistration
        implements AutoServiceRegistration,
                SmartLifecycle,
                ApplicationListener<AvailabilityChangeEvent<ReadinessState>> {
    private static final Log LOG = LogFactory.getLog(CoracleAutoServiceRegistration.class);

    private final ApplicationContext context;
    private final CoracleServiceRegistry registry;
    private final CoracleRegistration instance;
    private final List<RegistrationLifecycle<CoracleRegistration>> hooks;
    private final boolean usesServerPort;
    private Status status = Status.STARTING;
    private @Nullable ReadinessState state;
    private @Nullable ReadinessGroup group;
    private @Nullable Thread polling;
    /** What fails in the readiness group. It is null before the first check. */
    private volatile @Nullable String failures;

    private volatile boolean isRunning;

    CoracleAutoServiceRegistration(
            ApplicationContext context,
            CoracleServiceRegistry registry,
            CoracleRegistration instance,
            List<RegistrationLifecycle<CoracleRegistration>> hooks) {
        this.context = context;
        this.registry = registry;
        this.instance = instance;
        this.hooks = hooks;
        usesServerPort = instance.getPort() == 0;
    }

    @Override
    public synchronized void start() {
        if (isRunning) {
            return;
        }

        if (usesServerPort) {
            int port = context.getEnvironment().getProperty("local.server.port", Integer.class, 0);
            if (port <= 0) {
                LOG.info(
                        "not registering with Coracle: there is no embedded web server, and no coracle.registration.port");
                return;
            }
            instance.setPort(port);
        }
        if (instance.getServiceId().isEmpty()) {
            throw new IllegalStateException("cannot register with Coracle without a name; set spring.application.name, "
                    + "or spring.cloud.service-registry.auto-registration.enabled=false");
        }

        context.publishEvent(new InstancePreRegisteredEvent(this, instance));
        hooks.forEach(hook -> hook.postProcessBeforeStartRegister(instance));

        group = ReadinessGroup.find(context);
        failures = group == null ? "" : null;
        registry.register(instance, status);
        isRunning = true;
        pollOnceReady();
        if (state != null) {
            report();
        }

        LOG.info("registered with Coracle service=" + instance.getServiceId() + " id=" + instance.getInstanceId());
        hooks.forEach(hook -> hook.postProcessAfterStartRegister(instance));
        context.publishEvent(new InstanceRegisteredEvent<>(this, instance));
    }

    @Override
    public synchronized void onApplicationEvent(AvailabilityChangeEvent<ReadinessState> event) {
        // Repeating a state must not end a maintenance.
        if (event.getState() != state) {
            state = event.getState();
            pollOnceReady();
            report();
        }
    }

    private void pollOnceReady() {
        if (isRunning && group != null && polling == null && state != null) {
            polling = group.poll(this::onCheck);
        }
    }

    /** A check does not end a maintenance. A failure is repeated, so that it applies once the maintenance is over. */
    private void onCheck(String found) {
        try {
            boolean isStillHealthy = found.isEmpty() && found.equals(failures);
            if (failures == null || !isStillHealthy && !"OUT_OF_SERVICE".equals(registry.getStatus(instance))) {
                failures = found;
                report();
            }
        } catch (CoracleException error) {
            if (isRunning) {
                LOG.warn("cannot report the readiness to Coracle, and keeps trying: " + error.getMessage());
            }
        }
    }

    private synchronized void report() {
        String note = state == ReadinessState.ACCEPTING_TRAFFIC ? failures : "the application refuses traffic";
        if (note != null) {
            status = note.isEmpty() ? Status.PASSING : Status.CRITICAL;
            registry.report(instance, status, note);
        }
    }

    @Override
    public synchronized void stop() {
        if (!isRunning) {
            return;
        }
        isRunning = false;
        if (polling != null) {
            polling.interrupt();
            polling = null;
        }
        hooks.forEach(hook -> hook.postProcessBeforeStopRegister(instance));
        registry.deregisterBriefly(instance);
        hooks.forEach(hook -> hook.postProcessAfterStopRegister(instance));
    }

    @Override
    public boolean isRunning() {
        return isRunning;
    }
}
