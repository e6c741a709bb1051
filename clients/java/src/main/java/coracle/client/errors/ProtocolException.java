package coracle.client.errors;

/** The response is not one of the Coracle API, for example a redirect or an HTML page. */
public final class ProtocolException extends CoracleException {
    private static final long serialVersionUID = 1;

    public ProtocolException(String message, Effect effect) {
        super(message, effect, null);
    }
}
