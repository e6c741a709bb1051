package coracle.client.testing;

import static java.nio.charset.StandardCharsets.UTF_8;

import coracle.client.Config;
import coracle.client.Coracle;
import coracle.client.errors.Effect;
import coracle.client.errors.InterruptedCallException;
import coracle.client.errors.InvalidException;
import coracle.client.errors.UnreachableException;
import coracle.client.internal.json.Json;
import java.io.BufferedReader;
import java.io.IOException;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/**
 * A real node for tests, on a free loopback port and with a temporary data directory.
 *
 * <p>The program is {@code CORACLE_BIN}, or else {@code coracle} on the {@code PATH}. The node stops when its standard
 * input closes, so it does not outlive this process even if the process is killed.
 */
public final class TestServer implements AutoCloseable {
    private static final long TIMEOUT_SECONDS = 60;
    private static final int MAX_LOG_LINES = 50;

    private final Process process;
    private final Deque<String> log = new ArrayDeque<>();
    private final String url;

    private TestServer(Process process) {
        this.process = process;
        var ready = new CompletableFuture<String>();
        Thread.ofPlatform().name("coracle-test-server").daemon().start(() -> readOutput(ready));
        try {
            url = ready.get(TIMEOUT_SECONDS, TimeUnit.SECONDS);
        } catch (InterruptedException interrupt) {
            close();
            Thread.currentThread().interrupt();
            throw new InterruptedCallException(Effect.NONE);
        } catch (ExecutionException | TimeoutException error) {
            close();
            throw new UnreachableException(
                    "`coracle dev --fixture` did not become ready. Its output was:\n" + log(), Effect.NONE, error);
        }
    }

    /** Starts a node, and waits until it is ready. */
    public static TestServer start() {
        String configured = System.getenv("CORACLE_BIN");
        return start(configured == null || configured.isEmpty() ? "coracle" : configured);
    }

    /** Starts a node with the given program. */
    public static TestServer start(String program) {
        var command = new ProcessBuilder(program, "dev", "--fixture").redirectErrorStream(true);
        command.environment().keySet().removeIf(name -> name.startsWith("CORACLE_"));
        try {
            return new TestServer(command.start());
        } catch (IOException error) {
            throw new InvalidException(
                    "cannot start " + program + "; put coracle on the PATH, or set CORACLE_BIN to its path", error);
        }
    }

    private void readOutput(CompletableFuture<String> ready) {
        try (BufferedReader lines = process.inputReader(UTF_8)) {
            for (String line = lines.readLine(); line != null; line = lines.readLine()) {
                if (line.startsWith("{\"url\"")) {
                    Json.parseObject(line.getBytes(UTF_8))
                            .ifPresent(fields -> ready.complete((String) fields.get("url")));
                }
                record(line);
            }
            ready.completeExceptionally(new IOException("the node has exited"));
        } catch (IOException error) {
            ready.completeExceptionally(error);
        }
    }

    private synchronized void record(String line) {
        log.add(line);
        if (log.size() > MAX_LOG_LINES) {
            log.remove();
        }
    }

    public String url() {
        return url;
    }

    /** Returns the last lines of the node's output. */
    public synchronized String log() {
        return String.join("\n", log);
    }

    /** Creates a client for this node, which ignores the environment. The caller closes it. */
    public Coracle newClient() {
        return new Coracle(new Config().url(url));
    }

    /** Stops the node, which removes its data. */
    @Override
    public void close() {
        try {
            process.getOutputStream().close();
            if (!process.waitFor(TIMEOUT_SECONDS, TimeUnit.SECONDS)) {
                process.destroyForcibly();
            }
        } catch (IOException error) {
            process.destroy();
        } catch (InterruptedException interrupt) {
            // The node is already stopping.
            Thread.currentThread().interrupt();
        }
    }
}
