package coracle.spring.config;

import coracle.client.Coracle;
import coracle.spring.ClientConfig;
import java.util.Collections;
import java.util.List;
import java.util.regex.Pattern;
import org.apache.commons.logging.LogFactory;

/** Detects that an application loads its configuration from one cluster, and registers or locks in another. */
final class ClusterCheck {
    private static final Pattern URLS = Pattern.compile("endpoints=\\[(.*?)], timeout=");

    private ClusterCheck() {}

    /** Two lists of URLs are the same cluster if they share a node, because a client stays with one cluster. */
    static void warnIfOther(List<ConfigImport> imports, Coracle client) {
        var used = urls(client);
        for (ConfigImport it : imports) {
            var imported = urls(ClientConfig.from(it.settings()));
            if (Collections.disjoint(imported, used)) {
                LogFactory.getLog(ClusterCheck.class)
                        .warn("the configuration may come from another cluster than the one in which the application"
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
