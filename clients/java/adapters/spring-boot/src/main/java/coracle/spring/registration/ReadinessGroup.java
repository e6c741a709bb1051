package coracle.spring.registration;

import java.util.Map;
import java.util.Set;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.Consumer;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;
import org.springframework.context.ApplicationContext;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.util.MethodInvoker;

/** Polls Actuator's health group "readiness". It uses reflection, because Spring Boot 4 has moved the classes. */
final class ReadinessGroup {
    private static final String NAME = "readiness";
    private static final long INTERVAL_MILLIS = 2000;
    /** Longer than the indicators that call Coracle take in an outage. */
    private static final long TIMEOUT_SECONDS = 40;
    /** An outage of Coracle must not take every instance out. The readiness state arrives as events. */
    private static final Set<String> IGNORED =
            Set.of("coracle", "discoveryComposite", "reactiveDiscoveryClients", "readinessState");

    private final Object endpoint;
    private final Object statusCodes;

    private ReadinessGroup(Object endpoint, Object statusCodes) {
        this.endpoint = endpoint;
        this.statusCodes = statusCodes;
    }

    /** Returns null if the application has no such group. */
    static @Nullable ReadinessGroup find(ApplicationContext context) {
        if (!context.containsBean("healthEndpoint") || !context.containsBean("healthEndpointGroups")) {
            return null;
        }
        Object group = call(context.getBean("healthEndpointGroups"), "get", NAME);
        return group == null
                ? null
                : new ReadinessGroup(context.getBean("healthEndpoint"), call(group, "getHttpCodeStatusMapper"));
    }

    /** Reports what fails, or an empty string, after each check. Interrupt the returned thread to stop. */
    Thread poll(Consumer<String> report) {
        return startDaemon(() -> {
            try {
                FutureTask<String> check = null;
                while (true) {
                    if (check == null || check.isDone()) {
                        check = new FutureTask<>(this::failures);
                        startDaemon(check);
                    }
                    try {
                        report.accept(check.get(TIMEOUT_SECONDS, TimeUnit.SECONDS));
                    } catch (ExecutionException | TimeoutException error) {
                        report.accept(
                                "the readiness check failed: " + NestedExceptionUtils.getMostSpecificCause(error));
                    }
                    Thread.sleep(INTERVAL_MILLIS);
                }
            } catch (InterruptedException stopped) {
                Thread.currentThread().interrupt();
            }
        });
    }

    private String failures() {
        Object health = call(endpoint, "healthForPath", (Object) new String[] {NAME});
        if (health == null || !fails(health)) {
            return "";
        }
        var components = (Map<?, ?>) call(health, "getComponents");
        return components.entrySet().stream()
                .filter(it -> !IGNORED.contains(it.getKey()) && fails(it.getValue()))
                .map(it -> it.getKey() + " is " + call(it.getValue(), "getStatus"))
                .collect(Collectors.joining(", "));
    }

    private boolean fails(Object health) {
        return (int) call(statusCodes, "getStatusCode", call(health, "getStatus")) >= 400;
    }

    private static Thread startDaemon(Runnable work) {
        return Thread.ofPlatform().name("coracle-readiness").daemon().start(work);
    }

    private static @Nullable Object call(Object target, String method, Object... arguments) {
        var invoker = new MethodInvoker();
        invoker.setTargetObject(target);
        invoker.setTargetMethod(method);
        invoker.setArguments(arguments);
        try {
            invoker.prepare();
            return invoker.invoke();
        } catch (ReflectiveOperationException error) {
            throw new IllegalStateException("cannot read the health group " + NAME, error);
        }
    }
}
