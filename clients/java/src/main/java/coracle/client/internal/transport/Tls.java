package coracle.client.internal.transport;

import java.nio.file.Path;
import javax.net.ssl.SSLContext;
import org.jspecify.annotations.Nullable;

/**
 * The TLS settings of a client.
 *
 * @param context replaces the three files
 * @param caFile the trusted CAs or server certificates, instead of the JVM's
 * @param keyFile the private key, if it is not in {@code certFile}
 */
public record Tls(
        @Nullable SSLContext context,
        @Nullable Path caFile,
        @Nullable Path certFile,
        @Nullable Path keyFile) {
    @Override
    public String toString() {
        return "Tls[context=" + context + ", caFile=" + show(caFile) + ", certFile=" + show(certFile) + ", keyFile="
                + show(keyFile) + "]";
    }

    private static String show(@Nullable Path file) {
        return file != null && Pem.isData(file) ? "(PEM data)" : String.valueOf(file);
    }
}
