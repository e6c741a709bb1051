package coracle.client.internal.transport;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import coracle.client.errors.TlsException;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class PemTest {
    @TempDir
    Path folder;

    @Test
    void readsEveryUnencryptedKeyFormat() throws Exception {
        for (String algorithm : List.of("EC", "RSA", "Ed25519")) {
            var generator = KeyPairGenerator.getInstance(algorithm);
            KeyPair pair = generator.generateKeyPair();
            byte[] pkcs8 = pair.getPrivate().getEncoded();
            assertArrayEquals(
                    pkcs8,
                    Pem.read("the key", write("PRIVATE KEY", pkcs8))
                            .privateKey(pair.getPublic())
                            .getEncoded());
            if (!algorithm.equals("Ed25519")) {
                Path traditional = write(algorithm + " PRIVATE KEY", innerKey(pkcs8));
                assertArrayEquals(
                        pkcs8,
                        Pem.read("the key", traditional)
                                .privateKey(pair.getPublic())
                                .getEncoded());
            }
        }
    }

    @Test
    void explainsFilesThatItCannotUse() throws Exception {
        var publicKey = KeyPairGenerator.getInstance("EC").generateKeyPair().getPublic();
        Pem encrypted = Pem.read("the key", write("ENCRYPTED PRIVATE KEY", new byte[8]));
        assertTrue(assertThrows(TlsException.class, () -> encrypted.privateKey(publicKey))
                .getMessage()
                .contains("is encrypted"));
        assertThrows(TlsException.class, encrypted::certificates);
        assertThrows(TlsException.class, () -> Pem.read("the CA", folder.resolve("missing")));
    }

    private Path write(String label, byte[] der) throws IOException {
        String body = Base64.getMimeEncoder().encodeToString(der);
        return Files.writeString(
                folder.resolve("key.pem"),
                "a comment\n-----BEGIN " + label + "-----\n" + body + "\n-----END " + label + "-----\n");
    }

    /** Returns the content of the third element of a PKCS #8 sequence, which is the key in its traditional format. */
    private static byte[] innerKey(byte[] pkcs8) {
        int algorithm = headerLength(pkcs8, 0) + 3;
        int key = algorithm + 2 + pkcs8[algorithm + 1];
        return Arrays.copyOfRange(pkcs8, key + headerLength(pkcs8, key), pkcs8.length);
    }

    private static int headerLength(byte[] der, int start) {
        return 2 + (der[start + 1] < 0 ? der[start + 1] & 0x7f : 0);
    }
}
