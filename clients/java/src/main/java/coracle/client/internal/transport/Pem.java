package coracle.client.internal.transport;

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
import java.util.Optional;
import java.util.Set;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/**
 * The content of a file with certificates or an unencrypted private key: DER, or PEM in any text encoding and layout.
 * It accepts what the command line accepts.
 */
record Pem(Path file, byte[] content) {
    private static final String BEGIN = "-----BEGIN ";
    /** How PEM starts after it was encoded in base64. */
    private static final String ENCODED_BEGIN = "LS0tLS1";

    private static final String ENCRYPTED = "it is encrypted; remove the passphrase with"
            + " `openssl pkey -in FILE -out plain.key`, or configure an SSLContext";
    private static final Pattern ACTIVE_BEGIN = Pattern.compile("[ \t\"']*-----(BEGIN|END) ");
    private static final Set<String> CERTIFICATES = Set.of("CERTIFICATE", "X509 CERTIFICATE", "TRUSTED CERTIFICATE");

    /** A PEM label, and the text after it up to the next section. */
    private record Section(String label, String rest) {
        /** Returns no bytes if the section is damaged. */
        byte[] bytes() {
            try {
                return Base64.getMimeDecoder().decode(rest.substring(0, Math.max(0, rest.indexOf("-----END "))));
            } catch (IllegalArgumentException malformed) {
                return new byte[0];
            }
        }

        String damage() {
            return "its " + label + " is damaged or truncated";
        }
    }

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

    /** Returns at least one certificate. It skips damaged ones if there are others, as in a public bundle. */
    List<Certificate> certificates(Der.Purpose purpose) throws CertificateException {
        var found = new ArrayList<Certificate>();
        String damage = null;
        for (Section section : sections()) {
            if (CERTIFICATES.contains(section.label())) {
                var certificate = certificate(section.bytes());
                if (certificate.isEmpty()) {
                    damage = section.damage();
                } else if (Der.isTrusted(section.bytes(), purpose)) {
                    found.add(certificate.get());
                }
            }
        }

        if (sections().isEmpty()) {
            certificate(content).ifPresent(found::add);
        }

        if (found.isEmpty()) {
            throw unusable("the certificate", damage);
        }
        return found;
    }

    private static Optional<Certificate> certificate(byte[] der) throws CertificateException {
        var factory = CertificateFactory.getInstance("X.509");
        try {
            // The factory would also read PEM, by its own rules.
            return Der.isSequence(der)
                    ? Optional.of(factory.generateCertificate(new ByteArrayInputStream(der)))
                    : Optional.empty();
        } catch (CertificateException malformed) {
            return Optional.empty();
        }
    }

    /** Returns the first key. {@code publicKey} determines its algorithm. */
    PrivateKey privateKey(PublicKey publicKey) throws GeneralSecurityException {
        Section section = sections().stream()
                .filter(found ->
                        found.label().endsWith("PRIVATE KEY") && !found.label().startsWith("ENCRYPTED"))
                .findFirst()
                .orElse(null);
        if (section != null && section.rest().contains(",ENCRYPTED")) {
            throw unusable("the private key", ENCRYPTED);
        }

        byte[] key = section == null ? content : section.bytes();
        var factory = KeyFactory.getInstance(publicKey.getAlgorithm());
        // The content decides the format, because some programs write one format under the label of another.
        for (byte[] pkcs8 : List.of(key, Der.toPkcs8(key, publicKey))) {
            try {
                return factory.generatePrivate(new PKCS8EncodedKeySpec(pkcs8));
            } catch (InvalidKeySpecException otherFormat) {
                continue;
            }
        }

        throw unusable(
                "the private key", section == null ? null : section.damage() + ", or is not of the certificate's type");
    }

    /** Without a {@code reason}, the error describes what the file contains instead. */
    TlsException unusable(String what, @Nullable String reason) {
        return new TlsException(
                "cannot use " + what + " in " + file + ": " + (reason == null ? describeContent() : reason), null);
    }

    /** Returns the ASCII characters, which covers UTF-16 and byte-order marks, without commented-out BEGIN lines. */
    private String text() {
        var ascii = new StringBuilder();
        for (byte character : content) {
            if (character > 0) {
                ascii.append((char) character);
            }
        }
        return ascii.toString()
                .lines()
                .filter(line ->
                        !line.contains(BEGIN) || ACTIVE_BEGIN.matcher(line).lookingAt())
                .collect(Collectors.joining("\n"))
                .replace("\\n", "\n")
                .replace("\\r", "\n");
    }

    private List<Section> sections() {
        return Arrays.stream(text().split(BEGIN))
                .skip(1)
                .map(section -> section.split("-----", 2))
                .filter(parts -> parts.length == 2)
                .map(parts -> new Section(parts[0], parts[1]))
                .toList();
    }

    private String describeContent() {
        List<Section> sections = sections();
        if (text().isBlank()) {
            return "the file is empty";
        }
        if (sections.isEmpty()) {
            return text().strip().startsWith(ENCODED_BEGIN)
                    ? "it is base64-encoded PEM; decode it with `base64 -d`"
                    : "it is neither PEM nor DER; convert a .p12 or .pfx file with `openssl pkcs12 -in FILE -nodes`";
        }

        String label = sections.getLast().label();
        return switch (label) {
            case "ENCRYPTED PRIVATE KEY" -> ENCRYPTED;
            case "PKCS7" -> "it is PKCS#7; extract the certificates with `openssl pkcs7 -in FILE -print_certs`";
            case "CERTIFICATE REQUEST", "NEW CERTIFICATE REQUEST" ->
                "it is a certificate signing request; have a CA sign it";
            case "TRUSTED CERTIFICATE" -> "its certificates are marked as not trusted for this purpose";
            default -> "the file does not contain one; it holds " + label.substring(0, Math.min(label.length(), 40));
        };
    }
}
