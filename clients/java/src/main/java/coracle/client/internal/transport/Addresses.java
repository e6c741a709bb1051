package coracle.client.internal.transport;

import static java.util.concurrent.CompletableFuture.completedFuture;

import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.concurrent.Scheduler;
import java.net.InetAddress;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.URI;
import java.net.UnknownHostException;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Function;

/**
 * Reaches the further addresses of a host name, although the JDK connects only to the first one.
 *
 * <p>That takes a URL with the address, which also changes the {@code Host} header. A proxy may route by that header, so
 * such a URL is used only after the cluster has responded to a probe there.
 */
final class Addresses {
    /** Positions only grow, so those that are this far behind are no longer needed. */
    private static final int KEPT_POSITIONS = 32;

    private record Position(String endpoint, long number) {}

    private final Scheduler scheduler;
    private final Map<Position, CompletableFuture<String>> urls = new ConcurrentHashMap<>();

    /** A name is resolved only for its second position, so that one is always worth trying. */
    private final AtomicInteger most = new AtomicInteger(2);

    Addresses(Scheduler scheduler) {
        this.scheduler = scheduler;
    }

    /** Returns the greatest number of addresses that a host name has had. */
    int most() {
        return most.get();
    }

    /** Returns the base URL for the lease's address, or its endpoint if that URL does not {@code work}. */
    CompletableFuture<String> locate(Routes.Lease lease, Function<String, CompletableFuture<Boolean>> work) {
        String endpoint = lease.route().endpoint();
        if (lease.address() == 0) {
            return completedFuture(endpoint);
        }
        var located = new CompletableFuture<String>();
        var known = urls.putIfAbsent(new Position(endpoint, lease.address()), located);
        if (known != null) {
            return known;
        }

        urls.keySet().removeIf(old -> old.number() < lease.address() - KEPT_POSITIONS);
        lease.pool().acquire();
        Futures.attempt(() -> CompletableFuture.supplyAsync(() -> resolve(endpoint, lease.address()), scheduler))
                .thenCompose(url -> url.equals(endpoint)
                        ? completedFuture(url)
                        : work.apply(url).thenApply(works -> works ? url : endpoint))
                .whenComplete((url, error) -> {
                    located.complete(error == null ? url : endpoint);
                    lease.pool().release();
                });
        return located;
    }

    private String resolve(String endpoint, long position) {
        URI url = URI.create(endpoint);
        InetAddress[] found;
        try {
            found = InetAddress.getAllByName(url.getHost());
        } catch (UnknownHostException reportedByTheRequest) {
            return endpoint;
        }
        most.accumulateAndGet(found.length, Math::max);
        int index = (int) (position % found.length);
        if (index == 0 || isProxied(url)) {
            return endpoint;
        }

        String address = found[index].getHostAddress();
        int defaultPort = url.getScheme().equals("https") ? 443 : 80;
        int port = url.getPort() < 0 ? defaultPort : url.getPort();
        String host = address.contains(":") ? "[" + address + "]" : address;
        String direct = url.getScheme() + "://" + host + ":" + port + url.getRawPath();
        return isProxied(URI.create(direct)) ? endpoint : direct;
    }

    private static boolean isProxied(URI url) {
        ProxySelector selector = ProxySelector.getDefault();
        return selector != null && selector.select(url).stream().anyMatch(proxy -> proxy.type() == Proxy.Type.HTTP);
    }
}
