package coracle.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.annotation.JsonProperty;
import coracle.client.errors.InvalidException;
import coracle.client.internal.json.Text;
import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.util.Arrays;
import org.jspecify.annotations.Nullable;

/** A stored value: exact bytes with a content type. The client never parses or reformats them. */
public final class Value {
    public static final String TEXT = "text/plain; charset=utf-8";
    public static final String JSON = "application/json";
    public static final String BYTES = "application/octet-stream";

    private final byte[] bytes;
    private final String contentType;

    private Value(byte[] bytes, String contentType) {
        this.bytes = bytes;
        this.contentType = contentType;
    }

    public static Value of(byte[] bytes, String contentType) {
        if (bytes == null) {
            throw new InvalidException("a value's bytes must not be null");
        }
        return new Value(bytes.clone(), Text.checked("a content type", contentType));
    }

    public static Value of(byte[] bytes) {
        return of(bytes, BYTES);
    }

    public static Value of(String text) {
        return new Value(Text.checked("a value", text).getBytes(UTF_8), TEXT);
    }

    /** Wraps text that is already JSON, for example from your JSON library. */
    public static Value json(String json) {
        return new Value(Text.checked("a value", json).getBytes(UTF_8), JSON);
    }

    /** Returns a copy of the bytes. */
    @JsonProperty
    public byte[] bytes() {
        return bytes.clone();
    }

    /**
     * Decodes the bytes as UTF-8.
     *
     * @throws InvalidException if they are not valid UTF-8
     */
    public String text() {
        try {
            return UTF_8.newDecoder().decode(ByteBuffer.wrap(bytes)).toString();
        } catch (CharacterCodingException error) {
            throw new InvalidException(this + " is not valid UTF-8; read it with bytes()", error);
        }
    }

    @JsonProperty
    public String contentType() {
        return contentType;
    }

    @Override
    public boolean equals(@Nullable Object other) {
        return other instanceof Value value
                && contentType.equals(value.contentType)
                && Arrays.equals(bytes, value.bytes);
    }

    @Override
    public int hashCode() {
        return Arrays.hashCode(bytes) * 31 + contentType.hashCode();
    }

    /** Leaves out the content, which may be large or secret. */
    @Override
    public String toString() {
        return "Value[" + bytes.length + " bytes, " + contentType + "]";
    }
}
