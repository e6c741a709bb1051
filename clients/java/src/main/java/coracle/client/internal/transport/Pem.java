package coracle.client.internal.transport;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import coracle.client.errors.TlsException;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.PrivateKey;
import java.security.PublicKey;
import java.security.cert.Certificate;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.spec.InvalidKeySpecException;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;
import java.util.regex.Pattern;

/**
 * The content of a PEM or DER file with certificates or an unencrypted private key. It splits PEM into sections,
 * because the JDK has no final API for keys in PEM, and its certificate parser ignores the labels.
 */
record Pem(Path file, byte[] content) {
    private static final String BEGIN = "-----BEGIN ";
    /** How PEM starts after it was encoded in base64. */
    private static final String ENCODED_BEGIN = "LS0tLS1";

    private static final String FORMAT_HINT = "use PEM in ASCII or DER, and a key without a passphrase; convert a file"
            + " with `openssl x509`, `openssl pkey` or `openssl pkcs12 -nodes`";

    /** A section, which may follow UTF-8's byte-order mark. */
    private static final Pattern SECTION = Pattern.compile(
            "(?m)^(?:\\xef\\xbb\\xbf)?-----BEGIN ([A-Z0-9 ]{1,40})-----([A-Za-z0-9+/=\\s]*)-----END \\1-----\\h*$");
    /** The first line of a section that is not commented out. */
    private static final Pattern ACTIVE_BEGIN = Pattern.compile("(?md)^[^#\\n]*" + BEGIN);

    /** Whether PEM was given in place of a path. It may be a private key, so it must not be shown. */
    static boolean isData(Path file) {
        return file.toString().contains(BEGIN) || file.toString().strip().startsWith(ENCODED_BEGIN);
    }

    static Pem read(String what, Path file) {
        if (isData(file)) {
            throw new TlsException("cannot use " + what + ": expected a file name, but got PEM data", null);
        }
        try {
            return new Pem(file, Files.readAllBytes(file));
        } catch (IOException error) {
            throw new TlsException("cannot use " + what + " in " + file + ": " + SecretFile.reason(error), error);
        }
    }

    /** Returns at least one certificate. */
    List<Certificate> certificates() {
        var found = new ArrayList<Certificate>();
        try {
            var factory = CertificateFactory.getInstance("X.509");
            for (byte[] der : sections("the certificate", "CERTIFICATE")) {
                var certificate = factory.generateCertificate(new ByteArrayInputStream(der));
                // The factory ignores what follows, such as the settings with which OpenSSL distrusts a certificate.
                if (!Arrays.equals(certificate.getEncoded(), der)) {
                    throw unusable("the certificate", "it has trust settings or other additional data");
                }
                found.add(certificate);
            }
        } catch (CertificateException malformed) {
            // The factory's message can quote the content, which may be a key.
            throw unusable("the certificate", "it is not an X.509 certificate");
        }
        return found;
    }

    /** Returns the first key. {@code publicKey} determines its algorithm. */
    PrivateKey privateKey(PublicKey publicKey) throws GeneralSecurityException {
        byte[] key = sections("the private key", "PRIVATE KEY").getFirst();
        var factory = KeyFactory.getInstance(publicKey.getAlgorithm());
        // The content decides the format, because DER has no label.
        for (byte[] pkcs8 : List.of(key, Der.toPkcs8(key, publicKey))) {
            try {
                return factory.generatePrivate(new PKCS8EncodedKeySpec(pkcs8));
            } catch (InvalidKeySpecException otherFormat) {
                continue;
            }
        }
        throw unusable("the private key", "it is encrypted, damaged or not of the certificate's type");
    }

    TlsException unusable(String what, String reason) {
        return new TlsException("cannot use " + what + " in " + file + ": " + reason + "; " + FORMAT_HINT, null);
    }

    /** Returns the sections whose label ends with {@code kind}, and at least one. A file in DER is one section. */
    private List<byte[]> sections(String what, String kind) {
        String text = new String(content, ISO_8859_1);
        if (!text.contains(BEGIN)) {
            return List.of(content);
        }

        // Skipping an unreadable section would silently shorten a bundle.
        var sections = SECTION.matcher(text).results().toList();
        if (sections.size() < ACTIVE_BEGIN.matcher(text).results().count() || text.contains("\0")) {
            throw unusable(what, "a PEM section is damaged, encrypted, indented or in another encoding");
        }

        var matching = sections.stream()
                .filter(section -> section.group(1).endsWith(kind))
                .toList();
        if (matching.isEmpty()) {
            throw unusable(what, "it has no " + kind + " section");
        }
        try {
            return matching.stream()
                    .map(section -> Base64.getMimeDecoder().decode(section.group(2)))
                    .toList();
        } catch (IllegalArgumentException malformed) {
            throw unusable(what, "a PEM section is damaged");
        }
    }
}
