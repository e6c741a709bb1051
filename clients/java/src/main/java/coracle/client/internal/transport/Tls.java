package coracle.client.internal.transport;

import coracle.client.errors.TlsException;
import java.io.IOException;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.Certificate;
import javax.net.ssl.KeyManager;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;
import org.jspecify.annotations.Nullable;

/**
 * The TLS settings of a client.
 *
 * @param context replaces the three PEM files
 * @param caFile the trusted CAs or server certificates, instead of the JVM's
 * @param keyFile the private key, if it is not in {@code certFile}
 */
public record Tls(
        @Nullable SSLContext context, @Nullable Path caFile, @Nullable Path certFile, @Nullable Path keyFile) {
    /** The password of a key store that exists only in memory. */
    private static final char[] NO_PASSWORD = {};

    /** Reads the files. Without {@code isUsed}, it skips the slow loading of the JVM's trusted certificates. */
    SSLContext load(boolean isUsed) {
        if (context != null) {
            return context;
        }
        try {
            if (isUsed && caFile == null && certFile == null) {
                return SSLContext.getDefault();
            }
            SSLContext loaded = SSLContext.getInstance("TLS");
            if (isUsed) {
                loaded.init(keyManagers(), trustManagers(), null);
            } else {
                loaded.init(new KeyManager[0], new TrustManager[0], null);
            }
            return loaded;
        } catch (GeneralSecurityException | IOException error) {
            throw new TlsException("cannot use the TLS settings " + this + ": " + error, error);
        }
    }

    private TrustManager @Nullable [] trustManagers() throws GeneralSecurityException, IOException {
        if (caFile == null) {
            return null;
        }
        KeyStore store = emptyStore();
        for (Certificate certificate : Pem.certificates(caFile)) {
            store.setCertificateEntry("ca-" + store.size(), certificate);
        }
        var factory = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        factory.init(store);
        return factory.getTrustManagers();
    }

    private KeyManager @Nullable [] keyManagers() throws GeneralSecurityException, IOException {
        if (certFile == null) {
            return null;
        }
        Certificate[] chain = Pem.certificates(certFile).toArray(new Certificate[0]);
        KeyStore store = emptyStore();
        store.setKeyEntry(
                "client",
                Pem.privateKey(keyFile == null ? certFile : keyFile, chain[0].getPublicKey()),
                NO_PASSWORD,
                chain);
        var factory = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
        factory.init(store, NO_PASSWORD);
        return factory.getKeyManagers();
    }

    private static KeyStore emptyStore() throws GeneralSecurityException, IOException {
        // PKCS12 would spend a long time deriving an encryption key.
        KeyStore store = KeyStore.getInstance("JKS");
        store.load(null, null);
        return store;
    }
}
