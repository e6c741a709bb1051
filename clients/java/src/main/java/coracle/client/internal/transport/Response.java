package coracle.client.internal.transport;

import coracle.client.Value;
import coracle.client.errors.ProtocolException;
import coracle.client.generated.Model;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.concurrent.Moment;
import coracle.client.internal.json.Fields;
import coracle.client.internal.json.Json;
import java.net.http.HttpHeaders;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Function;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;

/**
 * The response to one attempt.
 *
 * @param lines the body of a stream, in which case {@code body} is empty
 * @param sent when the attempt was sent, which is where validity counts from
 */
public record Response(
        Call call,
        Routes.Route route,
        Moment sent,
        int status,
        HttpHeaders headers,
        byte[] body,
        @Nullable LineStream lines) {
    /** An {@code ETag} has quotes, and a proxy may mark it as weak. */
    private static final Pattern NUMBER = Pattern.compile("(?:W/)?\"?(\\d{1,18})\"?");

    /** Whether a wait ended without a result (202, 204 or 304). */
    public boolean isPending() {
        return status == 202 || status == 204 || status == 304;
    }

    public <T> T decode(Function<Map<?, ?>, T> decoder) {
        var object = Json.parseObject(body)
                .orElseThrow(() -> new ProtocolException(describeUnexpected(), call.effectIfSent()));
        try {
            return decoder.apply(object);
        } catch (ProtocolException error) {
            throw new ProtocolException(call + ": " + error.getMessage(), call.effectIfSent());
        }
    }

    /** Decodes the body, unless there is none. */
    public <T> Optional<T> decodeIfPresent(Function<Map<?, ?>, T> decoder) {
        return status == 204 || status == 304 ? Optional.empty() : Optional.of(decode(decoder));
    }

    /** Returns the response that a part of a shared request would have got alone. */
    Response part(Call own, Fields result) {
        Long retryAfter = result.optional("retry_after", Fields.LONG);
        HttpHeaders ownHeaders = retryAfter == null
                ? headers
                : HttpHeaders.of(Map.of("Retry-After", List.of(retryAfter.toString())), (name, value) -> true);
        int ownStatus = result.required("status", Fields.LONG).intValue();
        return new Response(
                own, route, sent, ownStatus, ownHeaders, Json.write(result.required("body", Fields.ANY)), null);
    }

    /** Reads a key's entry from a response whose body is the raw value. */
    public Model.Entry entry(String key) {
        var fields = new HashMap<String, Object>();
        fields.put("key", key);
        fields.put("value_base64", body);
        fields.put("content_type", header("Content-Type").orElse(Value.BYTES));
        // A proxy may remove or change the ETag.
        fields.put("mod_revision", number("Coracle-Mod-Revision").orElseGet(() -> requiredNumber("ETag")));
        fields.put("create_revision", requiredNumber("Coracle-Create-Revision"));
        fields.put("version", requiredNumber("Coracle-Version"));
        header("Coracle-Session").ifPresent(session -> fields.put("session", session));
        header("Coracle-Expires-At").ifPresent(deadline -> fields.put("expires_at", deadline));
        return Model.Entry.fromJson(fields);
    }

    private long requiredNumber(String name) {
        return number(name).orElseThrow(() -> new ProtocolException(describeUnexpected(), call.effectIfSent()));
    }

    /** Describes a response that is not the API's. The body is left out, because it may quote our credentials. */
    public String describeUnexpected() {
        String advice = status / 100 == 3
                ? "redirects are not followed, so configure the final URL"
                : "check the URL and any proxy in between";
        return call + ": " + route.endpoint() + " responded with status " + status + " and "
                + header("Content-Type").orElse("no content type") + ", which is not a Coracle response; " + advice;
    }

    public Optional<String> header(String name) {
        return headers.firstValue(name);
    }

    /** Returns the revision that the response reflects. */
    public Optional<Long> revision() {
        return number("Coracle-Revision");
    }

    public ClusterId cluster() {
        return header(ClusterId.HEADER).map(ClusterId::parse).orElse(ClusterId.UNKNOWN);
    }

    public boolean isReplayed() {
        return header("Idempotency-Replayed").filter("true"::equals).isPresent();
    }

    /** Returns the earliest moment at which the server can have built the response. */
    public Moment built() {
        Duration waited = header("Coracle-Waited").map(Fields.DURATION::read).orElse(Duration.ZERO);
        Moment built = sent.plus(waited);
        return built.hasPassed() ? built : Moment.now(sent.wallClock());
    }

    Duration retryAfter() {
        return Durations.min(Duration.ofSeconds(number("Retry-After").orElse(0L)), Moment.FOREVER);
    }

    private Optional<Long> number(String name) {
        return header(name).map(NUMBER::matcher).filter(Matcher::matches).map(found -> Long.valueOf(found.group(1)));
    }
}
