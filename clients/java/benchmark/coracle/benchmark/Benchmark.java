package coracle.benchmark;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.sun.management.OperatingSystemMXBean;
import coracle.client.Claim;
import coracle.client.Config;
import coracle.client.Coracle;
import java.lang.management.ManagementFactory;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.concurrent.Callable;
import java.util.stream.IntStream;

/** Measures the client's CPU time per call and per held lock, and its lock cycles per second. */
public final class Benchmark {
    private static final int PAIRS = 5;
    private static final int LOCKS = 1000;
    private static final Duration ROUND = Duration.ofMillis(700);

    /** One unit of measured work. */
    interface Work {
        void run() throws Exception;
    }

    private Benchmark() {}

    public static void main(String[] arguments) throws Exception {
        try (var servers = new Servers()) {
            try (var coracle = new Coracle(new Config().url(servers.coracleUrl))) {
                callCost(coracle, servers.coracleUrl);
                holdingCost(coracle);
            }
            try (var coracle = new Coracle(new Config().url(servers.coracleUrl));
                    var etcd = io.etcd.jetcd.Client.builder()
                            .endpoints(servers.etcdUrl)
                            .build()) {
                lockCycles(coracle, etcd);
            }
        }
    }

    private static void callCost(Coracle coracle, String url) throws Exception {
        coracle.kv().put("small", "value");
        var http = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
        var uri = URI.create(url + "/v1/kv/small?format=json");
        Work bare = () -> http.send(HttpRequest.newBuilder(uri).build(), HttpResponse.BodyHandlers.ofByteArray());
        Work client = () -> coracle.kv().get("small").orElseThrow();
        for (int round = 0; round < 4; round++) {
            runRound(client);
            runRound(bare);
        }
        compare(
                "CPU per call in microseconds, client and bare HttpClient.send",
                () -> cpuMicros(client),
                () -> cpuMicros(bare));
    }

    private static void holdingCost(Coracle coracle) throws InterruptedException {
        var claims = new ArrayList<Claim>();
        for (int first = 0; first < LOCKS; first += 50) {
            var batch = IntStream.range(first, first + 50)
                    .mapToObj(index -> coracle.async().lock("held-" + index).acquire(Duration.ZERO))
                    .toList();
            batch.forEach(claim -> claims.add(claim.join()));
        }
        // The first round of renewals warms up, and the next two are measured.
        Thread.sleep(5000);
        long cpu = cpuNanos();
        long start = System.nanoTime();
        Thread.sleep(10_000);
        double share = 100.0 * (cpuNanos() - cpu) / (System.nanoTime() - start);
        claims.forEach(Claim::check);
        System.out.printf("holding %d locks, each with its own 15 s session: %.1f %% of a core%n", LOCKS, share);
    }

    private static void lockCycles(Coracle coracle, io.etcd.jetcd.Client etcd) throws Exception {
        var name = io.etcd.jetcd.ByteSequence.from("cycle", UTF_8);
        var locks = etcd.getLockClient();
        var leases = etcd.getLeaseClient();
        try (var session = coracle.session(Duration.ofSeconds(60))) {
            long lease = leases.grant(60).get().getID();
            Work ours = () -> coracle.lock("cycle")
                    .session(session)
                    .acquire(Duration.ofSeconds(10))
                    .close();
            Work theirs =
                    () -> locks.unlock(locks.lock(name, lease).get().getKey()).get();
            compare(
                    "lock cycles per second with one session, Coracle and jetcd",
                    () -> perSecond(ours),
                    () -> perSecond(theirs));
        }
        Work ours = () -> coracle.lock("cycle").acquire(Duration.ofSeconds(10)).close();
        Work theirs = () -> {
            long lease = leases.grant(15).get().getID();
            locks.unlock(locks.lock(name, lease).get().getKey()).get();
            leases.revoke(lease).get();
        };
        compare(
                "lock cycles per second with a session each, Coracle and jetcd",
                () -> perSecond(ours),
                () -> perSecond(theirs));
    }

    /** Measures interleaved pairs after one pair that warms up, and prints the pair with the median ratio. */
    private static void compare(String title, Callable<Double> first, Callable<Double> second) throws Exception {
        var pairs = new ArrayList<double[]>();
        for (int pair = 0; pair <= PAIRS; pair++) {
            pairs.add(new double[] {first.call(), second.call()});
        }
        pairs.remove(0);
        pairs.sort(Comparator.comparingDouble(Benchmark::ratio));
        double[] median = pairs.get(PAIRS / 2);
        System.out.printf(
                "%s: %.0f and %.0f, ratio %.2f (%.2f to %.2f)%n",
                title, median[0], median[1], ratio(median), ratio(pairs.get(0)), ratio(pairs.get(PAIRS - 1)));
    }

    private static double ratio(double[] pair) {
        return pair[0] / pair[1];
    }

    private static double cpuMicros(Work work) throws Exception {
        long start = cpuNanos();
        int count = runRound(work);
        return (cpuNanos() - start) / 1e3 / count;
    }

    private static double perSecond(Work work) throws Exception {
        long start = System.nanoTime();
        int count = runRound(work);
        return count * 1e9 / (System.nanoTime() - start);
    }

    private static int runRound(Work work) throws Exception {
        long start = System.nanoTime();
        int count = 0;
        while (System.nanoTime() - start < ROUND.toNanos()) {
            work.run();
            count++;
        }
        return count;
    }

    private static long cpuNanos() {
        return ManagementFactory.getPlatformMXBean(OperatingSystemMXBean.class).getProcessCpuTime();
    }
}
