package coracle.client.internal.transport;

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

    private void cert(String... arguments) throws Exception {
        var command = new ArrayList<>(List.of(System.getenv().getOrDefault("CORACLE_BIN", "coracle"), "cert"));
        command.addAll(List.of(arguments));
        command.addAll(List.of("--dir", folder.toString()));
        var program = new ProcessBuilder(command).redirectErrorStream(true).start();
        String output = new String(program.getInputStream().readAllBytes());
        assertEquals(0, program.waitFor(), output);
    }
}
