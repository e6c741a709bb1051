package coracle.client.internal.transport;

import java.time.Duration;

/**
 * Decides how a renewal waits for its turn.
 *
 * @param timeLeft the renewal with the least time left goes first
 * @param isRetry whether it follows a failed renewal, and counts toward the limit on retries
 */
public record Urgency(Duration timeLeft, boolean isRetry) {}
