import coracle.client.Coracle;
import coracle.client.testing.TestServer;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;
import java.util.stream.Stream;

/** Starts the application with the command in the arguments, uses it, and stops it while its worker is busy. */
public final class Check {
    private static final int ORDERS = 20;
    private static final Duration PATIENCE = Duration.ofMinutes(2);

    private Check() {}

    public static void main(String[] arguments) throws Exception {
        try (var server = TestServer.start();
                var coracle = server.newClient()) {
            coracle.kv().put("orders", "0");
            var command = new ProcessBuilder(arguments).inheritIO();
            command.environment().keySet().removeIf(name -> name.startsWith("CORACLE_"));
            command.environment().put("CORACLE_URL", server.url());
            Process application = command.start();
            try {
                placeOrders(coracle, application);
                stopWhileBusy(coracle, application);
            } finally {
                application.destroyForcibly();
            }
        }
    }

    private static void placeOrders(Coracle coracle, Process application) throws InterruptedException {
        var shop = coracle.service("shop").resolver();
        await("the application has registered", () -> {
            expect("the application is running", application.isAlive());
            return shop.pick().isPresent();
        });

        var request = HttpRequest.newBuilder(URI.create(
                        "http://127.0.0.1:" + shop.pick().orElseThrow().port() + "/orders"))
                .POST(HttpRequest.BodyPublishers.noBody())
                .timeout(PATIENCE)
                .build();
        var http = HttpClient.newHttpClient();
        List<CompletableFuture<HttpResponse<String>>> responses = Stream.generate(
                        () -> http.sendAsync(request, HttpResponse.BodyHandlers.ofString()))
                .limit(ORDERS)
                .toList();
        for (var response : responses) {
            String body = response.join().body();
            expect("this response has a message ID: " + body, body.contains("\"id\":"));
        }

        String count = coracle.kv().get("orders").orElseThrow().value().text();
        expect("the lock prevents lost updates, but the count is " + count, Integer.parseInt(count) == ORDERS);
        await("all orders are shipped", () -> coracle.counter("shipped").get() == ORDERS);
    }

    private static void stopWhileBusy(Coracle coracle, Process application) throws InterruptedException {
        var orders = coracle.queue("orders");
        orders.send("slow");
        await("the slow order has started", () -> coracle.counter("started").get() == 1);
        application.destroy();
        expect("the application stops", application.waitFor(PATIENCE.toSeconds(), TimeUnit.SECONDS));
        expect(
                "the instance is deregistered",
                coracle.service("shop").instances().isEmpty());
        expect(
                "no session is left",
                coracle.api().sessionsList().orElseThrow().items().isEmpty());
        var requeued = orders.receive(ORDERS, Duration.ZERO);
        expect(
                "only the slow order is requeued",
                requeued.size() == 1 && requeued.get(0).text().equals("slow"));
    }

    private static void await(String what, BooleanSupplier condition) throws InterruptedException {
        long deadline = System.nanoTime() + PATIENCE.toNanos();
        while (!condition.getAsBoolean()) {
            expect(what, System.nanoTime() - deadline < 0);
            Thread.sleep(100);
        }
    }

    private static void expect(String what, boolean isTrue) {
        if (!isTrue) {
            throw new AssertionError("expected that " + what);
        }
    }
}
