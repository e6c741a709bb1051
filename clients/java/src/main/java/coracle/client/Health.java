package coracle.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import coracle.client.internal.Arguments;
import java.nio.ByteBuffer;
import java.nio.CharBuffer;
import java.util.Locale;
import java.util.Map;

/**
 * The result of a {@link HealthCheck}. A reason becomes the instance's note, which everyone who can read the service
 * sees. It is shortened to 256 bytes, and control characters become spaces.
 */
public final class Health {
    private static final int NOTE_BYTES = 256;

    final String status;
    /** Empty if there is none. */
    final String note;

    Health(Registration.Status status, String reason) {
        this.status = Arguments.required("the status", status).name().toLowerCase(Locale.ROOT);
        String text = Arguments.required("the reason", reason)
                .replaceAll("[\\p{Cc}\\p{Cs}]", " ")
                .strip();
        if (text.getBytes(UTF_8).length > NOTE_BYTES) {
            var fitting = CharBuffer.wrap(text);
            UTF_8.newEncoder().encode(fitting, ByteBuffer.allocate(NOTE_BYTES - 3), true);
            text = fitting.flip() + "...";
        }
        note = text;
    }

    public static Health passing() {
        return new Health(Registration.Status.PASSING, "");
    }

    /** The instance works and is still picked, but needs attention. */
    public static Health warning(String reason) {
        return new Health(Registration.Status.WARNING, reason);
    }

    /** The instance does not work. */
    public static Health critical(String reason) {
        return new Health(Registration.Status.CRITICAL, reason);
    }

    boolean isUp() {
        return status.equals("passing") || status.equals("warning");
    }

    /** Sets the status and note in a registration's body or a renewal's parameters. */
    void writeTo(Map<String, Object> fields) {
        fields.put("status", status);
        fields.compute("note", (name, old) -> note.isEmpty() ? null : note);
    }

    @Override
    public String toString() {
        return note.isEmpty() ? status : status + ": " + note;
    }
}
