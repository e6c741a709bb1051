package coracle.client.internal.transport;

import coracle.client.errors.InvalidException;
import coracle.client.errors.ProblemException;
import coracle.client.errors.UnreachableException;
import coracle.client.generated.ErrorCode;
import coracle.client.internal.concurrent.Durations;
import java.time.Duration;
import java.util.List;
import org.jspecify.annotations.Nullable;

/** Questions about the errors of calls and of single attempts. */
public final class Failures {
    private Failures() {}

    /** Returns the error as the application should see it. */
    public static RuntimeException visible(RuntimeException error) {
        return error instanceof AttemptFailure failure ? failure.error() : error;
    }

    public static boolean hasCode(RuntimeException error, String... codes) {
        return visible(error) instanceof ProblemException problem
                && List.of(codes).contains(problem.code());
    }

    /** Returns a non-standard field of a problem. */
    public static @Nullable Object member(RuntimeException error, String name) {
        return visible(error) instanceof ProblemException problem
                ? problem.members().get(name)
                : null;
    }

    /** Whether the credentials were rejected with 401 or 403. */
    public static boolean isDenied(RuntimeException error) {
        return visible(error) instanceof ProblemException problem
                && (problem.status() == 401 || problem.status() == 403);
    }

    /** Whether the request is invalid or too large, so that the same content can never be accepted. */
    public static boolean isInvalidRequest(RuntimeException error) {
        return error instanceof InvalidException || hasCode(error, ErrorCode.INVALID_ARGUMENT, ErrorCode.TOO_LARGE);
    }

    /** Whether the cluster is unavailable, so that the same call can succeed later. */
    public static boolean isOutage(RuntimeException error) {
        return visible(error) instanceof UnreachableException
                || (visible(error) instanceof ProblemException problem
                        && List.of("same_request", "other_node").contains(problem.retry()));
    }

    /** Whether a new call can succeed once the cluster has recovered. */
    public static boolean isTemporary(RuntimeException error) {
        return isOutage(error)
                || hasCode(
                        error,
                        ErrorCode.QUOTA_EXCEEDED,
                        ErrorCode.DISK_FULL,
                        ErrorCode.EPOCH_CHANGED,
                        ErrorCode.IDEMPOTENCY_KEY_EXPIRED,
                        ErrorCode.REPLY_FORGOTTEN);
    }

    public static boolean isSessionGone(RuntimeException error) {
        return hasCode(error, ErrorCode.SESSION_EXPIRED, ErrorCode.SESSION_NOT_FOUND, ErrorCode.EPOCH_CHANGED);
    }

    /** Returns {@code pause}, or the server's {@code Retry-After} if that is longer. */
    public static Duration pauseAfter(RuntimeException error, Duration pause) {
        return error instanceof AttemptFailure failure ? Durations.max(pause, failure.retryAfter()) : pause;
    }
}
