package coracle.client.internal.json;

import static java.nio.charset.StandardCharsets.UTF_8;

import coracle.client.errors.InvalidException;
import coracle.client.internal.concurrent.Durations;
import java.io.ByteArrayOutputStream;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.jspecify.annotations.Nullable;
import tools.jackson.core.JacksonException;
import tools.jackson.core.JsonGenerator;
import tools.jackson.core.JsonParser;
import tools.jackson.core.JsonToken;
import tools.jackson.core.ObjectReadContext;
import tools.jackson.core.ObjectWriteContext;
import tools.jackson.core.StreamReadConstraints;
import tools.jackson.core.json.JsonFactory;

/** Converts between JSON and trees of maps, lists, strings, longs, doubles, booleans and nulls. */
public final class Json {
    /** The length of the longest 64-bit integer, with its sign. */
    private static final int LONG_CHARACTERS = 20;

    /** The server bounds its responses, so the parser need not. */
    private static final JsonFactory FACTORY = JsonFactory.builder()
            .disable(JsonFactory.Feature.CANONICALIZE_PROPERTY_NAMES)
            .streamReadConstraints(StreamReadConstraints.builder()
                    .maxStringLength(Integer.MAX_VALUE)
                    .maxNumberLength(Integer.MAX_VALUE)
                    .maxNameLength(Integer.MAX_VALUE)
                    .build())
            .build();

    private Json() {}

    /** Parses a JSON object. Returns nothing if the bytes are anything else. */
    public static Optional<Map<String, @Nullable Object>> parseObject(byte[] bytes) {
        try (JsonParser parser = FACTORY.createParser(ObjectReadContext.empty(), new String(bytes, UTF_8))) {
            if (parser.nextToken() != JsonToken.START_OBJECT) {
                return Optional.empty();
            }
            var object = readObject(parser);
            return parser.nextToken() == null ? Optional.of(object) : Optional.empty();
        } catch (JacksonException malformed) {
            // The parser's message quotes the input, which may contain a secret.
            return Optional.empty();
        }
    }

    private static Map<String, @Nullable Object> readObject(JsonParser parser) {
        var object = new LinkedHashMap<String, @Nullable Object>();
        while (parser.nextToken() == JsonToken.PROPERTY_NAME) {
            object.put(parser.currentName(), read(parser, parser.nextToken()));
        }
        return object;
    }

    private static List<@Nullable Object> readArray(JsonParser parser) {
        var items = new ArrayList<@Nullable Object>();
        for (JsonToken token = parser.nextToken(); token != JsonToken.END_ARRAY; token = parser.nextToken()) {
            items.add(read(parser, token));
        }
        return items;
    }

    private static @Nullable Object read(JsonParser parser, JsonToken token) {
        return switch (token) {
            case START_OBJECT -> readObject(parser);
            case START_ARRAY -> readArray(parser);
            case VALUE_STRING -> parser.getString();
            case VALUE_TRUE, VALUE_FALSE -> parser.getBooleanValue();
            // A field that needs a long rejects a double.
            case VALUE_NUMBER_INT ->
                parser.getStringLength() <= LONG_CHARACTERS
                                && parser.getNumberType() != JsonParser.NumberType.BIG_INTEGER
                        ? (Object) parser.getLongValue()
                        : (Object) Double.valueOf(parser.getString());
            case VALUE_NUMBER_FLOAT -> parser.getDoubleValue();
            default -> null;
        };
    }

    /** Serializes a tree, which may also contain durations, instants, byte arrays and request bodies. */
    public static byte[] write(@Nullable Object tree) {
        var bytes = new ByteArrayOutputStream();
        try (JsonGenerator out = FACTORY.createGenerator(ObjectWriteContext.empty(), bytes)) {
            write(out, tree);
        } catch (JacksonException error) {
            throw new InvalidException("the request cannot be written as JSON", error);
        }
        return bytes.toByteArray();
    }

    private static void write(JsonGenerator out, @Nullable Object tree) {
        switch (tree) {
            case null -> out.writeNull();
            case Map<?, ?> object -> {
                out.writeStartObject();
                for (var field : object.entrySet()) {
                    if (!(field.getKey() instanceof String name)) {
                        throw new InvalidException("a JSON field's name must be a string, but is " + field.getKey());
                    }
                    out.writeName(Text.checked("a JSON field's name", name));
                    write(out, field.getValue());
                }
                out.writeEndObject();
            }
            case Collection<?> items -> {
                out.writeStartArray();
                for (Object item : items) {
                    write(out, item);
                }
                out.writeEndArray();
            }
            case RequestBody body -> write(out, body.fields());
            case String text -> out.writeString(Text.checked("a JSON string", text));
            case Duration duration -> out.writeString(Durations.format(duration));
            case Instant instant -> out.writeString(instant.toString());
            // Jackson would write it as a string.
            case Double _, Float _
            when !Double.isFinite(((Number) tree).doubleValue()) ->
                throw new InvalidException("a JSON number must be finite, but is " + tree);
            case Number number -> out.writeNumber(number.toString());
            case Boolean flag -> out.writeBoolean(flag);
            case byte[] bytes -> out.writeBinary(bytes);
            default -> throw new InvalidException("a " + tree.getClass().getName() + " cannot be written as JSON");
        }
    }
}
