package coracle.client.internal.transport;

import coracle.client.internal.concurrent.Scheduler;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.FutureTask;
import java.util.regex.Pattern;
import javax.net.ssl.SNIHostName;
import javax.net.ssl.SNIServerName;
import javax.net.ssl.SSLContext;

/**
 * One {@link HttpClient} with its connections and its selector thread, which can be retired and closed.
 *
 * <p>A pool serves one endpoint. At any of its addresses, TLS requests and verifies that endpoint's host name.
 *
 * <p>Responses are processed on the selector thread, which saves a thread switch for each. Only the client's own
 * non-blocking code runs there.
 */
final class ConnectionPool {
    private static final Pattern IP_ADDRESS = Pattern.compile("[0-9.]+|\\[.*]");
    private static final ThreadLocal<Boolean> MAY_BLOCK = ThreadLocal.withInitial(() -> false);

    private final Scheduler scheduler;
    private final SSLContext tls;
    private final HttpClient http;
    private int exchanges;
    private boolean isRetired;
    private volatile boolean hasConnected;

    ConnectionPool(Scheduler scheduler, SSLContext tls, String endpoint) {
        this.tls = tls;
        this.scheduler = scheduler;

        String host = URI.create(endpoint).getHost();
        var parameters = tls.getDefaultSSLParameters();
        // For a URL with an address, the JDK sends no SNI name but the one in these parameters.
        parameters.setServerNames(serverNames(host));

        http = HttpClient.newBuilder()
                .version(HttpClient.Version.HTTP_1_1)
                .followRedirects(HttpClient.Redirect.NEVER)
                // This includes the TLS handshake.
                .connectTimeout(Transport.ATTEMPT_TIMEOUT)
                .sslContext(new NamedTlsContext(tls, host))
                .sslParameters(parameters)
                .executor(this::execute)
                .build();
    }

    private static List<SNIServerName> serverNames(String host) {
        try {
            return IP_ADDRESS.matcher(host).matches()
                    ? List.of()
                    : List.of(new SNIHostName(host.replaceFirst("\\.$", "")));
        } catch (IllegalArgumentException reportedByTheRequest) {
            return List.of();
        }
    }

    private void execute(Runnable task) {
        if (MAY_BLOCK.get()) {
            scheduler.execute(task);
        } else {
            task.run();
        }
    }

    /** Starts an exchange for which {@link #acquire} was called. */
    CompletableFuture<HttpResponse<Void>> send(HttpRequest request, HttpResponse.BodyHandler<Void> handler) {
        HttpResponse.BodyHandler<Void> observing = head -> {
            hasConnected = true;
            return handler.apply(head);
        };
        // sendAsync reports a failure through the common pool, so the application's tasks could delay a failover.
        ForkJoinPool common = ForkJoinPool.commonPool();
        if (common.getActiveThreadCount() >= common.getParallelism()) {
            return sendOnOwnThread(request, observing);
        }
        // The first step of an exchange resolves the host name, which can block.
        MAY_BLOCK.set(!IP_ADDRESS.matcher(request.uri().getHost()).matches());
        try {
            return http.sendAsync(request, observing);
        } finally {
            MAY_BLOCK.set(false);
        }
    }

    private CompletableFuture<HttpResponse<Void>> sendOnOwnThread(
            HttpRequest request, HttpResponse.BodyHandler<Void> handler) {
        var result = new CompletableFuture<HttpResponse<Void>>();
        var sending = new FutureTask<>(() -> {
            try {
                return result.complete(http.send(request, handler));
            } catch (IOException | InterruptedException | RuntimeException error) {
                return result.completeExceptionally(error);
            }
        });
        result.whenComplete((response, error) -> {
            if (result.isCancelled()) {
                sending.cancel(true);
            }
        });
        scheduler.execute(sending);
        return result;
    }

    boolean uses(SSLContext context) {
        return tls == context;
    }

    /** Whether the pool may contain idle connections. */
    boolean hasConnected() {
        return hasConnected;
    }

    synchronized int exchanges() {
        return exchanges;
    }

    synchronized void acquire() {
        exchanges++;
    }

    synchronized void release() {
        exchanges--;
        closeIfUnused();
    }

    /** Closes the pool once its exchanges have ended. */
    synchronized void retire() {
        isRetired = true;
        closeIfUnused();
    }

    private void closeIfUnused() {
        if (isRetired && exchanges == 0) {
            scheduler.execute(http::shutdownNow);
        }
    }
}
