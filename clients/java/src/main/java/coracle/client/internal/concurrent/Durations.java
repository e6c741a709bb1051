package coracle.client.internal.concurrent;

import coracle.client.errors.InvalidException;
import java.math.BigDecimal;
import java.time.Duration;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;

/** Converts durations from and to the API's text form. */
public final class Durations {
    private static final Pattern PART = Pattern.compile("\\s*(\\d{1,15}(?:\\.\\d{1,9})?)\\s*([a-z]*)\\s*");

    private Durations() {}

    /** Parses {@code 500ms}, {@code 1m30.5s} or a bare number of seconds. */
    public static Duration parse(String text) {
        Matcher part = PART.matcher(text);
        BigDecimal millis = BigDecimal.ZERO;
        int position = 0;
        do {
            boolean matches = part.region(position, text.length()).lookingAt();
            boolean isBare = matches && part.group(2).isEmpty() && position == 0 && part.end() == text.length();
            long unit = matches ? unitMillis(isBare ? "s" : part.group(2)) : 0;
            if (unit == 0) {
                throw new InvalidException("\"" + text + "\" is not a duration; write it like 500ms, 30s or 1h30m");
            }
            millis = millis.add(new BigDecimal(part.group(1)).multiply(BigDecimal.valueOf(unit)));
            position = part.end();
        } while (position < text.length());
        return Duration.ofMillis(
                millis.min(BigDecimal.valueOf(Moment.FOREVER.toMillis())).longValue());
    }

    private static long unitMillis(String unit) {
        return switch (unit) {
            case "ms" -> 1;
            case "s", "sec", "second", "seconds" -> 1000;
            case "m", "min", "minute", "minutes" -> 60_000;
            case "h", "hour", "hours" -> 3_600_000;
            case "d", "day", "days" -> 86_400_000;
            case "w", "week", "weeks" -> 604_800_000;
            default -> 0;
        };
    }

    /** Formats whole milliseconds, rounding up so that a short duration does not become zero. */
    public static String format(Duration duration) {
        return min(checked("a duration", duration), Moment.FOREVER)
                        .plusNanos(999_999)
                        .toMillis() + "ms";
    }

    /** Returns {@code duration} unless it is null or negative. */
    public static Duration checked(String what, @Nullable Duration duration) {
        if (duration == null || duration.isNegative()) {
            throw new InvalidException(what + " must be zero or positive, but is " + duration);
        }
        return duration;
    }

    /** Returns {@code duration} if it is positive. */
    public static Duration positive(String what, @Nullable Duration duration) {
        if (duration == null || !duration.isPositive()) {
            throw new InvalidException(what + " must be positive, but is " + duration);
        }
        return min(duration, Moment.FOREVER);
    }

    public static Duration min(Duration first, Duration second) {
        return first.compareTo(second) <= 0 ? first : second;
    }

    public static Duration max(Duration first, Duration second) {
        return first.compareTo(second) >= 0 ? first : second;
    }
}
