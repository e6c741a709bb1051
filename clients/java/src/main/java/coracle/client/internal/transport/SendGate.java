package coracle.client.internal.transport;

import java.net.http.HttpRequest;
import java.nio.ByteBuffer;
import java.util.concurrent.CancellationException;
import java.util.concurrent.Flow;

/**
 * Tells whether a request may have left this process, which the JDK does not report. The JDK needs the body's length for
 * the request's head, and asks for it once it has a connection.
 */
final class SendGate {
    private boolean hasPassed;
    private boolean isClosed;

    /** Keeps the request from being sent, and returns whether that was in time. */
    synchronized boolean close() {
        isClosed = true;
        return !hasPassed;
    }

    private synchronized void pass() {
        if (isClosed) {
            throw new CancellationException("the attempt has ended");
        }
        hasPassed = true;
    }

    HttpRequest.BodyPublisher guard(HttpRequest.BodyPublisher body) {
        return new HttpRequest.BodyPublisher() {
            @Override
            public long contentLength() {
                pass();
                return body.contentLength();
            }

            @Override
            public void subscribe(Flow.Subscriber<? super ByteBuffer> subscriber) {
                body.subscribe(subscriber);
            }
        };
    }
}
