package coracle.spring.config;

import coracle.client.Coracle;
import coracle.spring.ClientConfig;
import java.util.Collections;
import java.util.List;
import java.util.regex.Pattern;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.context.SmartLifecycle;

/** Stops an application that would load its configuration from one cluster, and register or lock in another. */
final class ClusterCheck implements SmartLifecycle {
    private static final Pattern URLS = Pattern.compile("endpoints=\\[(.*?)], timeout=");

    private final List<ConfigImport> imports;
    private final ObjectProvider<Coracle> clients;

    ClusterCheck(List<ConfigImport> imports, ObjectProvider<Coracle> clients) {
        this.imports = imports;
        this.clients = clients;
    }

    /** Before the application serves, registers or runs scheduled tasks. */
    @Override
    public int getPhase() {
        return Integer.MIN_VALUE;
    }

    @Override
    public void start() {
        clients.ifUnique(this::check);
    }

    @Override
    public void stop() {}

    @Override
    public boolean isRunning() {
        return false;
    }

    /** Two lists of URLs are the same cluster if they share a node, because a client stays with one cluster. */
    private void check(Coracle client) {
        var used = urls(client);
        for (ConfigImport it : imports) {
            var imported = urls(ClientConfig.from(it.settings()));
            if (!used.isEmpty() && Collections.disjoint(imported, used)) {
                throw new IllegalStateException(
                        "the configuration may come from another cluster than the one in which the application"
                                + " registers and locks; set coracle.url in the environment, or in the file that has"
                                + " spring.config.import: import=" + ConfigImport.SCHEME + it.prefix() + " import_url="
                                + imported + " client_url=" + used);
            }
        }
    }

    /** A client, which can be the application's own bean, shows its normalized URLs only in its description. */
    private static List<String> urls(Object clientOrConfig) {
        var found = URLS.matcher(String.valueOf(clientOrConfig));
        return found.find() ? List.of(found.group(1).split(", ")) : List.of();
    }
}
