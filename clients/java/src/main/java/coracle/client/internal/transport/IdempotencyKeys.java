package coracle.client.internal.transport;

import coracle.client.generated.ErrorCode;
import coracle.client.internal.concurrent.Moment;
import coracle.client.internal.json.Fields;
import java.nio.ByteBuffer;
import java.security.SecureRandom;
import java.time.Instant;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicLong;

/** Generates version 7 UUIDs, whose timestamp lets the cluster reject a key that it may have forgotten. */
final class IdempotencyKeys {
    private static final long MARGIN_MILLIS = 1000;

    private final SecureRandom random = new SecureRandom();
    private final AtomicLong notBefore = new AtomicLong();

    String next(Moment now) {
        long millis = Math.max(now.wallMillis(), notBefore.get());
        var bits = ByteBuffer.allocate(10);
        random.nextBytes(bits.array());
        return new UUID(millis << 16 | 0x7000 | bits.getShort() & 0xfff, Long.MIN_VALUE | bits.getLong() >>> 2)
                .toString();
    }

    /** If {@code error} shows that our clock is behind the cluster's, dates later keys forward and returns true. */
    boolean adaptTo(RuntimeException error) {
        if (Failures.hasCode(error, ErrorCode.IDEMPOTENCY_KEY_EXPIRED)
                && Failures.member(error, "forgotten_until") instanceof String text) {
            Instant until = Fields.INSTANT.read(text);
            if (until != null) {
                notBefore.accumulateAndGet(until.toEpochMilli() + MARGIN_MILLIS, Math::max);
                return true;
            }
        }
        return false;
    }
}
