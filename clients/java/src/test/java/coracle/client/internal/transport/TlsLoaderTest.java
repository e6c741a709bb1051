package coracle.client.internal.transport;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_16LE;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import coracle.client.errors.TlsException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class TlsLoaderTest {
    @TempDir
    Path folder;

    @Test
    void findsTheClientsCertificateAfterItsCa() throws Exception {
        cert("ca");
        cert("client", "ann");
        Path key = folder.resolve("ann.key");
        Path ca = folder.resolve("clients-ca.pem");
        Path joined = Files.writeString(
                folder.resolve("joined.pem"), Files.readString(ca) + Files.readString(folder.resolve("ann.pem")));
        assertDoesNotThrow(new TlsLoader(new Tls(null, null, joined, key), true)::context);

        var mismatch = assertThrows(TlsException.class, new TlsLoader(new Tls(null, null, ca, key), true)::context);
        assertTrue(mismatch.getMessage().contains("does not match"), mismatch.getMessage());
    }

    @Test
    void aBundleIsReadWholeOrRejected() throws Exception {
        cert("ca");
        cert("client", "ann");
        Path file = folder.resolve("ann.pem");
        String plain = Files.readString(file);
        String windows = plain.replace("\n", "\r\n");
        String notepad = new String(("\ufeff" + windows).getBytes(UTF_8), ISO_8859_1);
        String utf16 = new String(("\ufeff" + windows).getBytes(UTF_16LE), ISO_8859_1);
        String der =
                new String(Pem.read("the CA", file).certificates().getFirst().getEncoded(), ISO_8859_1);

        assertEquals(1, count(der));
        assertEquals(2, count(notepad + windows));
        assertEquals(2, count(plain + plain.strip()));
        assertEquals(1, count(Files.readString(folder.resolve("ann.key")) + plain));
        assertEquals(1, count(plain.replaceAll("(?m)^", "# ") + plain));

        for (String content : List.of(
                "",
                der + der,
                utf16,
                plain + utf16,
                plain.indent(2) + plain,
                plain.strip() + plain + plain,
                plain + plain.substring(0, 100))) {
            var error = assertThrows(TlsException.class, () -> count(content), content);
            assertTrue(error.getMessage().contains("openssl x509"), error.getMessage());
        }
    }

    private int count(String bytes) {
        return new Pem(folder, bytes.getBytes(ISO_8859_1)).certificates().size();
    }

    private void cert(String... arguments) throws Exception {
        var command = new ArrayList<>(List.of(System.getenv().getOrDefault("CORACLE_BIN", "coracle"), "cert"));
        command.addAll(List.of(arguments));
        command.addAll(List.of("--dir", folder.toString()));
        var program = new ProcessBuilder(command).redirectErrorStream(true).start();
        String output = new String(program.getInputStream().readAllBytes());
        assertEquals(0, program.waitFor(), output);
    }
}
