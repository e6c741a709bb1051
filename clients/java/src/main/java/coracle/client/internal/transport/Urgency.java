package coracle.client.internal.transport;

import java.time.Duration;

/**
 * Decides how a renewal waits for its turn.
 *
 * @param timeLeft the renewal with the least time left goes first
 * @param isRetry whether it follows a failed renewal, and so never exceeds the limit on renewals in flight
 */
public record Urgency(Duration timeLeft, boolean isRetry) {}
