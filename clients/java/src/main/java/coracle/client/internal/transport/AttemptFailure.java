package coracle.client.internal.transport;

import coracle.client.errors.CoracleException;
import coracle.client.errors.Effect;
import coracle.client.errors.ProblemException;
import coracle.client.errors.ProtocolException;
import coracle.client.errors.TlsException;
import coracle.client.errors.UnreachableException;
import coracle.client.generated.ErrorCode;
import coracle.client.internal.json.Json;
import java.net.ConnectException;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.URI;
import java.net.http.HttpConnectTimeoutException;
import java.nio.channels.UnresolvedAddressException;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Function;
import javax.net.ssl.SSLException;
import javax.net.ssl.SSLHandshakeException;
import org.jspecify.annotations.Nullable;

/** Why one attempt failed, and whether to try again. It never reaches the application. */
public final class AttemptFailure extends RuntimeException {
    private static final long serialVersionUID = 1;
    private static final Set<Integer> VERDICT_STATUSES = Set.of(404, 409, 410, 412);
    private static final Set<String> NO_VERDICT =
            Set.of(ErrorCode.ROUTE_NOT_FOUND, ErrorCode.IDEMPOTENCY_KEY_EXPIRED, ErrorCode.EPOCH_CHANGED);
    private static final Set<String> FINAL_ADVICE = Set.of("never", "after_reread", "after_change");

    /** What to do after a failed attempt. */
    public enum Next {
        GIVE_UP,
        SAME_NODE,
        OTHER_NODE
    }

    private final transient Function<Effect, CoracleException> error;
    private final Next next;
    private final Effect effect;
    private final int status;
    private final Duration retryAfter;

    private AttemptFailure(
            Function<Effect, CoracleException> error, Next next, Effect effect, int status, Duration retryAfter) {
        super(null, null, false, false);
        this.error = error;
        this.next = next;
        this.effect = effect;
        this.status = status;
        this.retryAfter = retryAfter;
    }

    /** Classifies a response with an error status. */
    static AttemptFailure of(Response response, boolean hasOtherEndpoint) {
        int status = response.status();
        Effect ifSent = response.call().effectIfSent();
        var document = Json.parseObject(response.body())
                .filter(fields -> fields.get("code") instanceof String
                        && (fields.containsKey("retry") || fields.containsKey("title")));
        if (document.isPresent()) {
            return ofProblem(status, document.get(), ifSent, response.retryAfter());
        }

        String message = response.describeUnexpected();
        Next next = impliedBy(status);
        return new AttemptFailure(
                effect -> next == Next.GIVE_UP
                        ? new ProtocolException(message, effect)
                        : new UnreachableException(message, effect, null),
                next,
                status >= 500 ? ifSent : Effect.NONE,
                status,
                // A proxy's Retry-After applies to its own endpoint only.
                next == Next.OTHER_NODE && hasOtherEndpoint ? Duration.ZERO : response.retryAfter());
    }

    /** Classifies the problem in a stream's {@code error} frame. */
    public static AttemptFailure ofFrame(Map<?, ?> problem) {
        var document = new LinkedHashMap<String, @Nullable Object>();
        problem.forEach((name, value) -> document.put((String) name, value));
        return ofProblem(
                problem.get("status") instanceof Long status ? status.intValue() : 0,
                document,
                Effect.NONE,
                Duration.ZERO);
    }

    private static AttemptFailure ofProblem(
            int status, Map<String, @Nullable Object> document, Effect ifSent, Duration retryAfter) {
        String retry = String.valueOf(document.get("retry"));
        Next next = switch (retry) {
            case "other_node" -> Next.OTHER_NODE;
            // A node that was just partitioned does not know it yet, and times out waiting for its leader.
            case "same_request" ->
                ErrorCode.COMMIT_TIMEOUT.equals(document.get("code")) ? Next.OTHER_NODE : Next.SAME_NODE;
            default -> FINAL_ADVICE.contains(retry) ? Next.GIVE_UP : impliedBy(status);
        };
        Effect effect = "none".equals(document.get("effect")) ? Effect.NONE : ifSent;
        return new AttemptFailure(
                total -> new ProblemException(status, document, total), next, effect, status, retryAfter);
    }

    private static Next impliedBy(int status) {
        return switch (status) {
            case 429 -> Next.SAME_NODE;
            case 502, 503, 504 -> Next.OTHER_NODE;
            default -> Next.GIVE_UP;
        };
    }

    /** Classifies an error of the HTTP library. The JDK may connect again after sending, so it needs the {@code gate}. */
    static AttemptFailure ofNetwork(Call call, String endpoint, Throwable failure, SendGate gate) {
        boolean isUnconnected = false;
        String detail = failure.getClass().getSimpleName();
        for (Throwable cause = failure; cause != null; cause = cause.getCause()) {
            String text = cause.getMessage();
            if (cause instanceof SSLException && isTlsRejection(cause)) {
                String message = "TLS with " + endpoint + " failed: " + text
                        + "; check the URL's scheme, CORACLE_CACERT, CORACLE_CERT and CORACLE_KEY";
                return new AttemptFailure(
                        effect -> effect == Effect.NONE
                                ? new TlsException(message, failure)
                                : new UnreachableException(message, effect, failure),
                        Next.OTHER_NODE,
                        Effect.NONE,
                        0,
                        Duration.ZERO);
            }

            isUnconnected |= cause instanceof ConnectException || cause instanceof HttpConnectTimeoutException;
            detail = cause instanceof UnresolvedAddressException
                    ? "the host name does not resolve"
                    : text == null ? detail : text;
        }

        return isUnconnected
                ? unreachable(
                        "cannot connect to " + endpoint + " (" + detail + "); " + connectAdvice(endpoint),
                        gate.close() ? Effect.NONE : call.effectIfSent(),
                        failure)
                : unreachable(
                        call + ": the connection to " + endpoint + " failed: " + detail, call.effectIfSent(), failure);
    }

    private static String connectAdvice(String endpoint) {
        ProxySelector selector = ProxySelector.getDefault();
        return (selector == null ? List.<Proxy>of() : selector.select(URI.create(endpoint)))
                .stream()
                        .limit(1)
                        .filter(proxy -> proxy.type() == Proxy.Type.HTTP)
                        .map(proxy ->
                                "check the JVM's proxy " + proxy.address() + ", or add the node to http.nonProxyHosts")
                        .findFirst()
                        .orElse("check that a node is running there");
    }

    /** Distinguishes wrong settings from a node that went away, which the JDK reports with the same classes. */
    private static boolean isTlsRejection(Throwable error) {
        String text = String.valueOf(error.getMessage());
        return text.contains("Unrecognized SSL message")
                || (error instanceof SSLHandshakeException
                        && !text.contains("Remote host")
                        && !text.contains("close_notify"));
    }

    static AttemptFailure unreachable(String message, Effect effect, @Nullable Throwable cause) {
        return new AttemptFailure(
                total -> new UnreachableException(message, total, cause), Next.OTHER_NODE, effect, 0, Duration.ZERO);
    }

    static AttemptFailure givingUp(Function<Effect, CoracleException> error, Effect effect) {
        return new AttemptFailure(error, Next.GIVE_UP, effect, 0, Duration.ZERO);
    }

    /** Returns this failure for an attempt that is worth repeating on its node, because the next one will differ. */
    AttemptFailure toRepeat() {
        return new AttemptFailure(error, Next.SAME_NODE, effect, status, Duration.ZERO);
    }

    /** Adds a remark to the message of an {@link UnreachableException}. */
    AttemptFailure withRemark(String remark) {
        return new AttemptFailure(
                total -> error.apply(total) instanceof UnreachableException known
                        ? new UnreachableException(known.getMessage() + " (" + remark + ")", total, known.getCause())
                        : error.apply(total),
                next,
                effect,
                status,
                retryAfter);
    }

    public Next next() {
        return next;
    }

    /** Whether the next request should go to another endpoint, even if this call gives up. */
    boolean leavesEndpoint() {
        return next == Next.OTHER_NODE || error() instanceof ProtocolException;
    }

    /** Returns the HTTP status, or 0 if there was no response. */
    public int status() {
        return status;
    }

    public Duration retryAfter() {
        return retryAfter;
    }

    /** Whether the certificates, the scheme or the port are wrong, so that this endpoint will never work. */
    boolean isMisconfiguration() {
        return (error() instanceof TlsException && next != Next.SAME_NODE)
                || Failures.member(this, "wrong_port") != null;
    }

    Effect effect() {
        return effect;
    }

    /** Returns the error for this attempt alone. */
    public CoracleException error() {
        return error.apply(effect);
    }

    /** Returns the call's error. Only the state machine knows what became of an earlier attempt. */
    CoracleException finalError(boolean mayHaveApplied) {
        CoracleException own = error();
        boolean isVerdict = own instanceof ProblemException problem
                && next == Next.GIVE_UP
                && !NO_VERDICT.contains(problem.code())
                && (VERDICT_STATUSES.contains(status) || problem.code().equals(ErrorCode.QUOTA_EXCEEDED));
        return mayHaveApplied && !isVerdict ? error.apply(Effect.UNKNOWN) : own;
    }
}
