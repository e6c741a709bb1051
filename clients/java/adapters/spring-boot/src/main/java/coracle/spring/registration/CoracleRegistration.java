package coracle.spring.registration;

import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;
import org.springframework.cloud.client.DefaultServiceInstance;
import org.springframework.cloud.client.serviceregistry.Registration;

/** An instance to register. The metadata entries {@code zone}, {@code version} and {@code weight} set those fields. */
public final class CoracleRegistration extends DefaultServiceInstance implements Registration {
    private List<String> tags = List.of();

    /** Without an ID, the instance is registered under its host and port. */
    public CoracleRegistration(
            @Nullable String id, String service, String host, int port, boolean secure, Map<String, String> metadata) {
        super(id, service, host, port, secure, new LinkedHashMap<>(metadata));
    }

    @Override
    public String getInstanceId() {
        return idOf(super.getInstanceId(), this);
    }

    public List<String> getTags() {
        return tags;
    }

    /** Takes effect when the instance is registered. */
    public void setTags(List<String> tags) {
        this.tags = List.copyOf(tags);
    }

    static String idOf(@Nullable String id, Registration instance) {
        return id == null || id.isEmpty() ? instance.getHost() + ":" + instance.getPort() : id;
    }
}
