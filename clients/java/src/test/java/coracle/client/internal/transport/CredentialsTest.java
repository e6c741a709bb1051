package coracle.client.internal.transport;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import coracle.client.errors.InvalidException;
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
    void aPasswordIsOneLineAndATokenOneWord(@TempDir Path folder) throws Exception {
        Path password = Files.writeString(folder.resolve("password"), "secret\na remark\n");
        assertThrows(InvalidException.class, new SecretFile("password", password)::readLine);

        Path token = Files.writeString(folder.resolve("token"), "two words\n");
        assertThrows(InvalidException.class, new SecretFile("token", token)::readToken);
    }
}
