package coracle.client.internal.transport;

/** A stream has sent nothing although its node responds, so a proxy seems to buffer it. It never reaches the application. */
public final class BufferedStreamException extends RuntimeException {
    private static final long serialVersionUID = 1;

    BufferedStreamException() {
        super("a proxy holds back the stream", null, false, false);
    }
}
