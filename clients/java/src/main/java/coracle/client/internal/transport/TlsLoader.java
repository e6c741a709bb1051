package coracle.client.internal.transport;

import coracle.client.errors.TlsException;
import coracle.client.internal.Engine;
import java.io.IOException;
import java.lang.System.Logger.Level;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.InvalidKeyException;
import java.security.KeyStore;
import java.security.PrivateKey;
import java.security.Signature;
import java.security.SignatureException;
import java.security.cert.Certificate;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import javax.net.ssl.KeyManager;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;
import org.jspecify.annotations.Nullable;

/** Builds a client's TLS context from its files, and again when they have been replaced. */
final class TlsLoader {
    /** The password of a key store that exists only in memory. */
    private static final char[] NO_PASSWORD = {};

    private static final Map<String, String> SIGNATURES =
            Map.of("RSA", "SHA256withRSA", "EC", "SHA256withECDSA", "EdDSA", "EdDSA");

    private final Tls settings;
    private final boolean isUsed;
    private final Map<Path, Pem> files = new HashMap<>();
    private volatile @Nullable SSLContext context;

    /** Without {@code isUsed}, it skips the files and the slow loading of the JVM's trusted certificates. */
    TlsLoader(Tls settings, boolean isUsed) {
        this.settings = settings;
        this.isUsed = isUsed;
        context = settings.context();
    }

    boolean hasFiles() {
        return isUsed && (settings.caFile() != null || settings.certFile() != null);
    }

    SSLContext context() {
        var known = context;
        return known == null ? load() : known;
    }

    private synchronized SSLContext load() {
        if (context == null) {
            readFiles();
            context = build();
        }
        return Objects.requireNonNull(context);
    }

    /** Reads the files again. Missing, incomplete or mismatched files leave the old one in use. */
    synchronized void reload() {
        try {
            if (readFiles()) {
                context = build();
            }
        } catch (TlsException error) {
            Engine.LOG.log(Level.WARNING, "the previous TLS files stay in use: " + error.getMessage());
        }
    }

    /** Returns whether any file has changed. */
    private boolean readFiles() {
        if (!hasFiles()) {
            return false;
        }
        var before = contents();
        read("the CA certificate", settings.caFile());
        read("the certificate", settings.certFile());
        read("the private key", settings.keyFile());
        return !before.equals(contents());
    }

    private Set<Map.Entry<Path, ByteBuffer>> contents() {
        var contents = new HashMap<Path, ByteBuffer>();
        files.forEach((path, file) -> contents.put(path, ByteBuffer.wrap(file.content())));
        return contents.entrySet();
    }

    private void read(String what, @Nullable Path path) {
        // A pipe can be read only once, and a file that is missing now may be in the middle of a rotation.
        if (path != null && (!files.containsKey(path) || Files.isRegularFile(path))) {
            files.put(path, Pem.read(what, path));
        }
    }

    private SSLContext build() {
        try {
            if (isUsed && !hasFiles()) {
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
            throw new TlsException("cannot use the TLS settings " + settings + ": " + error, error);
        }
    }

    private TrustManager @Nullable [] trustManagers() throws GeneralSecurityException, IOException {
        if (settings.caFile() == null) {
            return null;
        }
        KeyStore store = emptyStore();
        for (Certificate certificate : files.get(settings.caFile()).certificates()) {
            store.setCertificateEntry("ca-" + store.size(), certificate);
        }
        var factory = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        factory.init(store);
        return factory.getTrustManagers();
    }

    private KeyManager @Nullable [] keyManagers() throws GeneralSecurityException, IOException {
        if (settings.certFile() == null) {
            return null;
        }
        var chain = new ArrayList<>(files.get(settings.certFile()).certificates());
        PrivateKey key =
                moveOwnToFront(chain, files.get(Objects.requireNonNullElse(settings.keyFile(), settings.certFile())));
        KeyStore store = emptyStore();
        store.setKeyEntry("client", key, NO_PASSWORD, chain.toArray(new Certificate[0]));
        var factory = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
        factory.init(store, NO_PASSWORD);
        return factory.getKeyManagers();
    }

    /** Starts a chain in any order with the certificate that matches the key in {@code keyFile}, and returns that key. */
    private static PrivateKey moveOwnToFront(List<Certificate> chain, Pem keyFile) throws GeneralSecurityException {
        TlsException failure = null;
        for (int index = 0; index < chain.size(); index++) {
            try {
                PrivateKey key = keyFile.privateKey(chain.get(index).getPublicKey());
                if (!isMismatched(key, chain.get(index))) {
                    Collections.rotate(chain.subList(0, index + 1), 1);
                    return key;
                }
                failure = keyFile.unusable("the private key", "it does not match the certificate");
            } catch (TlsException unreadable) {
                // A CA can have another type of key. A mismatch says more, because the key was readable.
                failure = Objects.requireNonNullElse(failure, unreadable);
            }
        }
        throw Objects.requireNonNull(failure);
    }

    private static boolean isMismatched(PrivateKey key, Certificate certificate) throws GeneralSecurityException {
        String algorithm = SIGNATURES.get(key.getAlgorithm());
        if (algorithm == null) {
            return false;
        }
        byte[] message = {1};
        var signature = Signature.getInstance(algorithm);
        try {
            signature.initSign(key);
            signature.update(message);
            byte[] signed = signature.sign();
            signature.initVerify(certificate.getPublicKey());
            signature.update(message);
            return !signature.verify(signed);
        } catch (InvalidKeyException | SignatureException otherKindOfKey) {
            return true;
        }
    }

    private static KeyStore emptyStore() throws GeneralSecurityException, IOException {
        // PKCS12 would spend a long time deriving an encryption key.
        KeyStore store = KeyStore.getInstance("JKS");
        store.load(null, null);
        return store;
    }
}
