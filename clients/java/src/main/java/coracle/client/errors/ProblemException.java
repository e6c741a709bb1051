package coracle.client.errors;

import coracle.client.generated.ErrorCode;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/** The cluster rejected the call with a problem document. */
public final class ProblemException extends CoracleException {
    private static final long serialVersionUID = 1;
    private static final Set<String> STANDARD =
            Set.of("type", "title", "status", "code", "retry", "effect", "detail", "instance");

    private final LinkedHashMap<String, @Nullable Object> document;
    private final int status;

    public ProblemException(int status, Map<String, ? extends @Nullable Object> document, Effect effect) {
        super(describe(document), effect, null);
        this.status = status;
        this.document = new LinkedHashMap<>(document);
    }

    private static String describe(Map<String, ?> document) {
        Object text =
                document.get("detail") instanceof String detail && !detail.isEmpty() ? detail : document.get("title");
        Object code = document.get("code");
        String message = code + (text == null ? "" : ": " + text);

        boolean isUnknownToServer = ErrorCode.UNKNOWN_PARAMETER.equals(code)
                || ErrorCode.ROUTE_NOT_FOUND.equals(code)
                || message.contains("unknown field");
        return isUnknownToServer ? message + "; if the server is older than this library, upgrade the server" : message;
    }

    /** Returns the error code: a constant of {@link ErrorCode}, or one that a newer server has added. */
    public String code() {
        return text("code");
    }

    /** Returns the HTTP status. */
    public int status() {
        return status;
    }

    /** Returns the server's advice, such as {@code never} or {@code after_reread}. */
    public String retry() {
        return text("retry");
    }

    /** Returns the explanation for people. Its wording can change. */
    public String detail() {
        return text("detail");
    }

    /** Returns the other fields, such as {@code current_revision}. Integers are {@link Long}. */
    public Map<String, @Nullable Object> members() {
        var members = new LinkedHashMap<>(document);
        members.keySet().removeAll(STANDARD);
        return Collections.unmodifiableMap(members);
    }

    private String text(String field) {
        return document.get(field) instanceof String text ? text : "";
    }
}
