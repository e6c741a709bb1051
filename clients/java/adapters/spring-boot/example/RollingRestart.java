import coracle.client.Config;
import coracle.client.Coracle;
import coracle.client.Resolver;
import coracle.client.testing.TestServer;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;
import java.util.regex.Pattern;

/**
 * Replaces both applications while they call each other, and fails if any call does. Nothing retries a call. While
 * two instances run behind the gateway, it also pushes a wrong price and rolls it back.
 *
 * <p>Each application has only the role that the manual gives it. The arguments are that page, the example's folder,
 * and then options for the applications' JVMs.
 */
public final class RollingRestart {
    private static final Duration PATIENCE = Duration.ofMinutes(3);
    private static final int CALLS_PER_STEP = 10;
    private static final String CONFIG = "config/shop/";
    private static final Pattern ROLE = Pattern.compile("(?m)^coracle role set (\\w+) ((?:.*\\\\\\n)*.*)");
    private static final Pattern RULE = Pattern.compile("--allow '(.*?)'");

    private final HttpClient http = HttpClient.newHttpClient();
    private final List<Process> started = new ArrayList<>();
    private final Queue<String> failures = new ConcurrentLinkedQueue<>();
    private final Map<String, Integer> responses = new ConcurrentHashMap<>();
    private final List<String> arguments;
    private final String url;
    private final Path tokens;
    private final Coracle coracle;
    private volatile boolean isCalling = true;

    private RollingRestart(List<String> arguments, String url, Path tokens, Coracle coracle) {
        this.arguments = arguments;
        this.url = url;
        this.tokens = tokens;
        this.coracle = coracle;
    }

    public static void main(String[] arguments) throws Exception {
        Path tokens = Files.createTempDirectory("shop");
        try (var server = TestServer.start()) {
            createRoles(Files.readString(Path.of(arguments[0])), server.url(), tokens);
            try (var coracle = new Coracle(new Config().url(server.url()).tokenFile(tokens.resolve("admin.token")))) {
                var check = new RollingRestart(List.of(arguments), server.url(), tokens, coracle);
                try {
                    check.run();
                } finally {
                    check.isCalling = false;
                    check.started.forEach(Process::destroyForcibly);
                }
            }
        } finally {
            try (var files = Files.list(tokens)) {
                for (Path file : files.toList()) {
                    Files.delete(file);
                }
            }
            Files.delete(tokens);
        }
    }

    /** Enables authentication, and saves a token for each {@code coracle role set} in the manual. */
    private static void createRoles(String manual, String url, Path tokens) throws IOException, InterruptedException {
        cli(url, tokens, List.of("init"));
        for (var role : ROLE.matcher(manual).results().toList()) {
            String name = role.group(1);
            var command = new ArrayList<>(List.of("role", "set", name));
            RULE.matcher(role.group(2)).results().forEach(rule -> command.addAll(List.of("--allow", rule.group(1))));
            cli(url, tokens, command);
            cli(url, tokens, List.of("token", "new", name, "--role", name, "--save", name + ".token"));
        }
    }

    private static void cli(String url, Path tokens, List<String> arguments) throws IOException, InterruptedException {
        var command = new ArrayList<>(List.of(System.getenv().getOrDefault("CORACLE_BIN", "coracle")));
        command.addAll(arguments);
        var builder = new ProcessBuilder(command).directory(tokens.toFile()).redirectErrorStream(true);
        builder.environment().keySet().removeIf(name -> name.startsWith("CORACLE_"));
        builder.environment().put("CORACLE_URL", url);
        if (Files.exists(tokens.resolve("admin.token"))) {
            builder.environment().put("CORACLE_TOKEN_FILE", "admin.token");
        }
        Process process = builder.start();
        var output = process.inputReader().lines().toList();
        expect(arguments + " succeeds: " + output, process.waitFor() == 0);
    }

    private void run() throws Exception {
        coracle.kv().setVersionPolicy(CONFIG, 20);
        long goodRevision =
                coracle.kv().put(CONFIG + "application.yml", "price: 25").revision();
        start("gateway");
        Process oldOrders = start("orders");
        Process oldInventory = start("inventory");
        var callers = List.of(startCalling("orders", "/order"), startCalling("inventory", "/restock"));
        awaitCalls(oldOrders, oldInventory);
        Process inventory = start("inventory");
        stop(oldInventory);
        awaitCalls(oldOrders, inventory);
        Process orders = start("orders");
        awaitPriceAtBoth(25);
        coracle.kv().put(CONFIG + "application.yml", "price: 2500");
        awaitPriceAtBoth(2500);
        coracle.kv().prefixVersions(CONFIG).rollback(goodRevision);
        awaitPriceAtBoth(25);
        checkGateway(inventory);
        stop(oldOrders);
        awaitCalls(orders, inventory);
        isCalling = false;
        for (Thread caller : callers) {
            caller.join();
        }
        expect("no call fails: " + failures, failures.isEmpty());
        checkActuator();
        coracle.kv().put(CONFIG + "price", "0");
        await("an instance that is not ready is not picked", () -> healthy("orders") == 0);
        stop(orders);
        stop(inventory);
        expect("the locked task ran once", coracle.counter("stocktakings").get() == 1);
        expect("no instance is left", healthy("orders") + healthy("inventory") == 0);
        int calls = responses.values().stream().mapToInt(count -> count).sum();
        System.out.println(calls + " calls through a rolling restart, and none failed");
    }

    /** Returns as soon as the new instance is ready, which is when a deployment would stop the old one. */
    private Process start(String service) throws IOException, InterruptedException {
        long before = healthy(service);
        var command = new ArrayList<>(List.of("java"));
        command.addAll(arguments.subList(2, arguments.size()));
        command.addAll(List.of("-jar", arguments.get(1) + "/" + service + "/target/" + service + ".jar"));
        var builder = new ProcessBuilder(command).inheritIO();
        builder.environment().keySet().removeIf(name -> name.startsWith("CORACLE_"));
        builder.environment().put("CORACLE_URL", url);
        builder.environment()
                .put("CORACLE_TOKEN_FILE", tokens.resolve(service + ".token").toString());
        Process process = builder.start();
        started.add(process);
        await(service + " is ready", () -> {
            expect(service + " is running", process.isAlive());
            return healthy(service) > before;
        });
        return process;
    }

    private void stop(Process process) throws InterruptedException {
        process.destroy();
        expect("the application stops", process.waitFor(PATIENCE.toSeconds(), TimeUnit.SECONDS));
    }

    private long healthy(String service) {
        return coracle.service(service).instances().stream()
                .filter(instance -> instance.status().equals("passing"))
                .count();
    }

    private Thread startCalling(String service, String path) {
        var resolver = coracle.service(service).resolver();
        var caller = new Thread(() -> {
            while (isCalling) {
                try {
                    responses.merge(send(resolver, "POST", path), 1, Integer::sum);
                    Thread.sleep(50);
                } catch (Exception | AssertionError error) {
                    failures.add(service + path + ": " + error);
                    return;
                }
            }
        });
        caller.start();
        return caller;
    }

    private String send(Resolver service, String method, String path) throws IOException, InterruptedException {
        var instance = service.pick().orElseThrow();
        var request = HttpRequest.newBuilder(URI.create("http://" + instance.address() + ":" + instance.port() + path))
                .method(method, HttpRequest.BodyPublishers.noBody())
                .timeout(PATIENCE)
                .build();
        var response = http.send(request, HttpResponse.BodyHandlers.ofString());
        expect("this is a success: " + response.body(), response.statusCode() == 200);
        return response.body();
    }

    /** Waits for further calls between these two processes, in both directions. */
    private void awaitCalls(Process orders, Process inventory) throws InterruptedException {
        String one = "orders-" + orders.pid();
        String other = "inventory-" + inventory.pid();
        for (String route : List.of(one + " > " + other, other + " > " + one)) {
            int wanted = responses.getOrDefault(route, 0) + CALLS_PER_STEP;
            await("calls pass " + route, () -> responses.getOrDefault(route, 0) >= wanted);
        }
    }

    private void awaitPriceAtBoth(int price) throws IOException, InterruptedException {
        long start = System.nanoTime();
        var answers = new HashSet<String>();
        try (var gateway = coracle.service("gateway").resolver()) {
            while (answers.size() < 2) {
                expect("both instances charge " + price, System.nanoTime() - start < PATIENCE.toNanos());
                answers.add(send(gateway, "GET", "/orders/price"));
                answers.removeIf(answer -> !answer.endsWith(" " + price));
                Thread.sleep(20);
            }
        }
        System.out.println(answers + " after " + (System.nanoTime() - start) / 1_000_000 + " ms");
    }

    /** The gateway imports the same keys, so it has refreshed too. */
    private void checkGateway(Process inventory) throws IOException, InterruptedException {
        try (var gateway = coracle.service("gateway").resolver()) {
            String handler = send(gateway, "POST", "/inventory/reserve");
            expect("the gateway calls inventory, not " + handler, handler.equals("inventory-" + inventory.pid()));
        }
    }

    private void checkActuator() throws IOException, InterruptedException {
        try (var orders = coracle.service("orders").resolver()) {
            String health = send(orders, "GET", "/actuator/health");
            expect("Coracle is up in " + health, health.contains("\"coracle\":{\"status\":\"UP\"}"));
            expect("discovery is up in " + health, health.contains("\"discoveryClient\":{\"status\":\"UP\"}"));
            String status = send(orders, "GET", "/actuator/serviceregistry");
            expect("the instance is up, but it is " + status, status.contains("UP"));
        }
    }

    private void await(String what, BooleanSupplier condition) throws InterruptedException {
        long deadline = System.nanoTime() + PATIENCE.toNanos();
        while (!condition.getAsBoolean()) {
            expect("no call fails: " + failures, failures.isEmpty());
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
