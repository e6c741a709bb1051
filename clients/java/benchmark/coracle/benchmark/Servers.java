package coracle.benchmark;

import coracle.client.testing.TestServer;
import java.io.File;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Comparator;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;

/** One Coracle node and one etcd node on loopback. Both sync each write to a temporary directory. */
final class Servers implements AutoCloseable {
    private final TestServer node = TestServer.start();
    final String coracleUrl = node.url();
    final String etcdUrl = freeUrl();
    private final Path data = Files.createTempDirectory("coracle-bench");
    private final List<Process> processes = new CopyOnWriteArrayList<>();

    Servers() throws IOException, InterruptedException {
        Runtime.getRuntime().addShutdownHook(new Thread(this::close));
        String peer = freeUrl();
        start(
                System.getenv("CORACLE_ETCD_BIN"),
                "--data-dir",
                data.resolve("etcd").toString(),
                "--listen-client-urls",
                etcdUrl,
                "--advertise-client-urls",
                etcdUrl,
                "--listen-peer-urls",
                peer,
                "--initial-advertise-peer-urls",
                peer,
                "--initial-cluster",
                "default=" + peer);
        awaitReady(etcdUrl + "/health");
    }

    private void start(String... command) throws IOException {
        var builder =
                new ProcessBuilder(command).redirectErrorStream(true).redirectOutput(ProcessBuilder.Redirect.DISCARD);
        builder.environment().keySet().removeIf(name -> name.startsWith("ETCD_"));
        processes.add(builder.start());
    }

    private static void awaitReady(String url) throws IOException, InterruptedException {
        long deadline = System.nanoTime() + Duration.ofSeconds(30).toNanos();
        while (true) {
            try (var body = URI.create(url).toURL().openStream()) {
                body.readAllBytes();
                return;
            } catch (IOException notYet) {
                if (System.nanoTime() - deadline > 0) {
                    throw new IOException("the server at " + url + " did not become ready", notYet);
                }
                Thread.sleep(100);
            }
        }
    }

    private static String freeUrl() throws IOException {
        try (var socket = new ServerSocket(0, 1, InetAddress.getLoopbackAddress())) {
            return "http://127.0.0.1:" + socket.getLocalPort();
        }
    }

    @Override
    public synchronized void close() {
        node.close();
        processes.forEach(process -> process.destroyForcibly().onExit().join());
        if (Files.exists(data)) {
            try (var files = Files.walk(data)) {
                files.sorted(Comparator.reverseOrder()).map(Path::toFile).forEach(File::delete);
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
        }
    }
}
