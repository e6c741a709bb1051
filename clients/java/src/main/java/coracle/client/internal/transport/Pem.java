package coracle.client.internal.transport;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import coracle.client.errors.TlsException;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.PrivateKey;
import java.security.PublicKey;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Reads certificates and unencrypted private keys (PKCS #8, PKCS #1 and SEC 1) from PEM files. */
final class Pem {
    private static final Pattern BLOCK =
            Pattern.compile("-----BEGIN ([A-Z0-9 ]+)-----(.*?)-----END \\1-----", Pattern.DOTALL);
    private static final int SEQUENCE = 0x30;
    private static final int OCTET_STRING = 0x04;
    private static final byte[] VERSION_ZERO = {0x02, 0x01, 0x00};

    private Pem() {}

    static List<Certificate> certificates(Path file) throws GeneralSecurityException, IOException {
        var certificates = new ArrayList<Certificate>();
        Matcher block = BLOCK.matcher(Files.readString(file, ISO_8859_1));
        while (block.find()) {
            if (block.group(1).equals("CERTIFICATE")) {
                certificates.add(CertificateFactory.getInstance("X.509")
                        .generateCertificate(new ByteArrayInputStream(decode(file, block))));
            }
        }
        if (certificates.isEmpty()) {
            throw new TlsException(file + " contains no PEM certificate; pass a file with BEGIN CERTIFICATE", null);
        }
        return certificates;
    }

    /** Reads the key that belongs to {@code publicKey}, which determines the algorithm. */
    static PrivateKey privateKey(Path file, PublicKey publicKey) throws GeneralSecurityException, IOException {
        Matcher block = BLOCK.matcher(Files.readString(file, ISO_8859_1));
        while (block.find()) {
            String label = block.group(1);
            if (label.startsWith("ENCRYPTED") || block.group(2).contains(",ENCRYPTED")) {
                throw new TlsException(
                        "the key in " + file + " is encrypted; decrypt it, or configure an SSLContext", null);
            }
            if (label.endsWith("PRIVATE KEY")) {
                byte[] key = decode(file, block);
                if (!label.equals("PRIVATE KEY")) {
                    key = element(SEQUENCE, VERSION_ZERO, algorithmIdentifier(publicKey), element(OCTET_STRING, key));
                }
                return KeyFactory.getInstance(publicKey.getAlgorithm()).generatePrivate(new PKCS8EncodedKeySpec(key));
            }
        }
        throw new TlsException(file + " contains no PEM private key; set CORACLE_KEY to the key's file", null);
    }

    private static byte[] decode(Path file, Matcher block) {
        try {
            return Base64.getMimeDecoder().decode(block.group(2));
        } catch (IllegalArgumentException malformed) {
            throw new TlsException("the " + block.group(1) + " in " + file + " is not valid base64", null);
        }
    }

    /** Returns the first element of the public key's DER sequence. PKCS #8 needs the same one for the private key. */
    private static byte[] algorithmIdentifier(PublicKey publicKey) {
        byte[] der = publicKey.getEncoded();
        int start = 2 + (der[1] < 0 ? der[1] & 0x7f : 0);
        return Arrays.copyOfRange(der, start, start + 2 + der[start + 1]);
    }

    private static byte[] element(int tag, byte[]... parts) {
        int length = Arrays.stream(parts).mapToInt(part -> part.length).sum();
        var der = new ByteArrayOutputStream();
        der.write(tag);
        if (length > 0xff) {
            der.write(0x82);
            der.write(length >> 8);
        } else if (length > 0x7f) {
            der.write(0x81);
        }
        der.write(length);
        Arrays.stream(parts).forEach(der::writeBytes);
        return der.toByteArray();
    }
}
