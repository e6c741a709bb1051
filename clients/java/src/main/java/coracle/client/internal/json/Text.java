package coracle.client.internal.json;

import static java.nio.charset.StandardCharsets.UTF_8;

import coracle.client.errors.InvalidException;
import org.jspecify.annotations.Nullable;

/** Encodes the application's text without ever changing it silently. */
public final class Text {
    private static final char[] HEX = "0123456789ABCDEF".toCharArray();

    private Text() {}

    /** Returns {@code text} unless it is null or has an unpaired surrogate, which Java would encode as "?". */
    public static String checked(String what, @Nullable String text) {
        if (text == null) {
            throw new InvalidException(what + " must not be null");
        }
        int index = 0;
        while (index < text.length()) {
            int point = text.codePointAt(index);
            if (point >= Character.MIN_SURROGATE && point <= Character.MAX_SURROGATE) {
                throw new InvalidException(
                        what + " is not valid Unicode: it has an unpaired surrogate at index " + index);
            }
            index += Character.charCount(point);
        }
        return text;
    }

    /** Percent-encodes everything except the unreserved characters of RFC 3986. */
    public static String escape(String what, @Nullable String text) {
        var escaped = new StringBuilder();
        for (byte unit : checked(what, text).getBytes(UTF_8)) {
            if (unit > 0 && (Character.isLetterOrDigit(unit) || "-._~".indexOf(unit) >= 0)) {
                escaped.append((char) unit);
            } else {
                escaped.append('%').append(HEX[(unit >> 4) & 15]).append(HEX[unit & 15]);
            }
        }
        return escaped.toString();
    }

    /** Encodes a name as one segment of a URL's path. */
    public static String segment(@Nullable String name) {
        String escaped = escape("a name", name);
        if (escaped.isEmpty() || escaped.equals(".") || escaped.equals("..")) {
            throw new InvalidException(
                    "\"" + name + "\" cannot be a name, because a URL with it would address another object");
        }
        return escaped;
    }

    /** Returns {@code text} if an HTTP header can carry it unchanged. The error does not quote it. */
    public static String header(String what, @Nullable String text) {
        String value = checked(what, text);
        if (!value.chars().allMatch(unit -> unit >= ' ' && unit <= '~')) {
            throw new InvalidException(what + " must consist of printable ASCII characters");
        }
        return value;
    }
}
