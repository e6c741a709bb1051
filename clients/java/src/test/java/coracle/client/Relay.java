package coracle.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.net.HttpURLConnection;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.URI;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.UnaryOperator;

/** A proxy whose target can change while earlier requests stay open. It removes credentials. */
final class Relay implements AutoCloseable {
    private record Rejection(String pattern, int status, String code, String retry) {}

    /** Delays one request. */
    record Hold(String pattern, CompletableFuture<Void> arrived, CompletableFuture<Void> released) {
        void release() {
            released.complete(null);
        }
    }

    private final HttpServer server =
            HttpServer.create(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0), 512);
    private final ExecutorService threads = Executors.newCachedThreadPool();
    private volatile String target;
    private final List<String> requests = new CopyOnWriteArrayList<>();
    private final AtomicLong responseBytes = new AtomicLong();
    private final Set<String> losses = ConcurrentHashMap.newKeySet();
    private final List<Hold> holds = new CopyOnWriteArrayList<>();
    private volatile Rejection rejection = new Rejection("", 0, "", "");
    private volatile boolean isBuffering;
    private volatile UnaryOperator<String> targets = UnaryOperator.identity();

    Relay(String target) throws IOException {
        this.target = target;
        server.setExecutor(threads);
        server.createContext("/", this::forward);
        server.start();
    }

    String url() {
        return "http://127.0.0.1:" + server.getAddress().getPort();
    }

    void moveTo(String url) {
        target = url;
    }

    /** Responds to all further requests with 403. */
    void deny() {
        reject(".*", 403, "permission_denied", "never");
    }

    /** Responds to all further requests that match a pattern with a problem that has no effect. */
    void reject(String pattern, int status, String code, String retry) {
        rejection = new Rejection(pattern, status, code, retry);
    }

    /** Passes on the next request that matches a pattern, but responds with 502. */
    void loseResponse(String pattern) {
        losses.add(pattern);
    }

    /** Delays the next request that matches a pattern, until it is released. */
    Hold hold(String pattern) {
        var hold = new Hold(pattern, new CompletableFuture<>(), new CompletableFuture<>());
        holds.add(hold);
        return hold;
    }

    /** Passes on only complete responses. */
    void buffer() {
        isBuffering = true;
    }

    /** Passes the path and query of each further request through a function, which may block. */
    void rewrite(UnaryOperator<String> function) {
        targets = function;
    }

    /** Counts the requests so far whose method, path and query match a pattern. */
    long count(String pattern) {
        return requests.stream().filter(request -> request.matches(pattern)).count();
    }

    long responseBytes() {
        return responseBytes.get();
    }

    Coracle newClient() {
        return new Coracle(new Config().url(url()));
    }

    private void awaitRelease(String request) {
        for (Hold hold : holds) {
            if (request.matches(hold.pattern()) && hold.arrived().complete(null)) {
                hold.released().join();
                return;
            }
        }
    }

    private void forward(HttpExchange exchange) throws IOException {
        String request = exchange.getRequestMethod() + " " + exchange.getRequestURI();
        Rejection rejected = rejection;
        requests.add(request);
        awaitRelease(request);

        try (exchange) {
            if (request.matches(rejected.pattern())) {
                exchange.getResponseHeaders().add("Content-Type", "application/problem+json");
                exchange.sendResponseHeaders(rejected.status(), 0);
                String problem = "{'code':'%s','status':%d,'retry':'%s','effect':'none'}"
                        .formatted(rejected.code(), rejected.status(), rejected.retry());
                exchange.getResponseBody().write(problem.replace('\'', '"').getBytes(UTF_8));
                return;
            }
            var node = (HttpURLConnection)
                    URI.create(target + targets.apply(exchange.getRequestURI().toString()))
                            .toURL()
                            .openConnection();
            node.setRequestMethod(exchange.getRequestMethod());
            exchange.getRequestHeaders().forEach((name, values) -> {
                if (!name.equalsIgnoreCase("Authorization")) {
                    node.setRequestProperty(name, values.get(0));
                }
            });
            if (!exchange.getRequestMethod().equals("GET")) {
                node.setDoOutput(true);
                exchange.getRequestBody().transferTo(node.getOutputStream());
            }
            int status = node.getResponseCode();
            if (losses.removeIf(request::matches)) {
                exchange.sendResponseHeaders(502, -1);
                return;
            }

            node.getHeaderFields().forEach((name, values) -> {
                if (name != null && !name.equalsIgnoreCase("Content-Length")) {
                    exchange.getResponseHeaders().put(name, values);
                }
            });
            try (var source = status < 400 ? node.getInputStream() : node.getErrorStream()) {
                var body = isBuffering ? new ByteArrayInputStream(source.readAllBytes()) : source;
                exchange.sendResponseHeaders(status, List.of(204, 304).contains(status) ? -1 : 0);
                byte[] buffer = new byte[8192];
                for (int count = body.read(buffer); count > 0; count = body.read(buffer)) {
                    responseBytes.addAndGet(count);
                    exchange.getResponseBody().write(buffer, 0, count);
                    exchange.getResponseBody().flush();
                }
            }
        }
    }

    @Override
    public void close() {
        holds.forEach(Hold::release);
        server.stop(0);
        threads.shutdownNow();
    }
}
