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
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.UnaryOperator;

/** A proxy whose target can change while earlier requests stay open. It removes credentials. */
final class Relay implements AutoCloseable {
    private final HttpServer server =
            HttpServer.create(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0), 512);
    private final ExecutorService threads = Executors.newCachedThreadPool();
    private volatile String target;
    private final List<String> requests = new CopyOnWriteArrayList<>();
    private final AtomicLong responseBytes = new AtomicLong();
    private volatile boolean isDenying;
    private volatile boolean isBuffering;
    private volatile String droppedHeader = "";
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
        isDenying = true;
    }

    /** Passes on only complete responses. */
    void buffer() {
        isBuffering = true;
    }

    /** Removes a header from all further responses. */
    void drop(String header) {
        droppedHeader = header;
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

    private void forward(HttpExchange exchange) throws IOException {
        requests.add(exchange.getRequestMethod() + " " + exchange.getRequestURI());
        try (exchange) {
            if (isDenying) {
                exchange.getResponseHeaders().add("Content-Type", "application/problem+json");
                exchange.sendResponseHeaders(403, 0);
                String problem = "{'code':'permission_denied','status':403,'retry':'never','effect':'none'}";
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
            node.getHeaderFields().forEach((name, values) -> {
                if (name != null && !name.equalsIgnoreCase("Content-Length") && !name.equalsIgnoreCase(droppedHeader)) {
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
        server.stop(0);
        threads.shutdownNow();
    }
}
