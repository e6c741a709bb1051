package coracle.client.internal.transport;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.nio.file.Files;
import java.nio.file.Path;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class CredentialsTest {
    @Test
    void aByteOrderMarkAndALineEndAreNotPartOfASecret(@TempDir Path folder) throws Exception {
        Path file = Files.writeString(folder.resolve("password"), "\ufeff two words \r\n");
        assertEquals(" two words ", new SecretFile("password", file).readLine());
    }

    @Test
    void laterLinesAreIgnored(@TempDir Path folder) throws Exception {
        Path file = Files.writeString(folder.resolve("password"), "secret\na remark\n");
        assertEquals("secret", new SecretFile("password", file).readLine());
    }
}
