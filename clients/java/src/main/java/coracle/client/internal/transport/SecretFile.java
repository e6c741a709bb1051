package coracle.client.internal.transport;

import static java.nio.charset.StandardCharsets.UTF_8;

import coracle.client.errors.InvalidException;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.nio.file.AccessDeniedException;
import java.nio.file.FileSystemException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.util.List;
import java.util.Objects;
import java.util.regex.Pattern;

/**
 * A token or password file, which is read as the command line reads it. Its path is shown only if it cannot be
 * the secret itself.
 *
 * @param what "token" or "password"
 */
public record SecretFile(String what, Path path) {
    private static final int MAX_BYTES = 16 * 1024;
    private static final Pattern PATH_START = Pattern.compile("[/.~\\\\]|[A-Za-z]:[/\\\\]");
    private static final Pattern BLANK = Pattern.compile("\\p{IsWhite_Space}*");
    private static final Pattern TOKEN = Pattern.compile("\\p{IsWhite_Space}*([!-~]+)\\p{IsWhite_Space}*");

    /** Returns the token without surrounding white space, or fails with {@code error}. */
    public static String trimToken(String text, String error) {
        var token = TOKEN.matcher(text);
        if (!token.matches()) {
            throw new InvalidException(error);
        }
        return token.group(1);
    }

    String readToken() {
        return trimToken(readLine(), describe("it is not one word of ASCII"));
    }

    /** Returns the only line that is not blank, including its spaces. */
    String readLine() {
        List<String> all = readText().lines().filter(line -> !line.isEmpty()).toList();
        // A password can consist of spaces, if the file has nothing else.
        List<String> lines = all.stream()
                .filter(line -> all.size() == 1 || !BLANK.matcher(line).matches())
                .toList();
        if (lines.isEmpty()) {
            throw new InvalidException(describe("it is empty"));
        }
        if (lines.size() > 1) {
            throw new InvalidException(describe("it has more than one line"));
        }
        return lines.get(0);
    }

    private String readText() {
        try (var input = Files.newInputStream(path)) {
            byte[] bytes = input.readNBytes(MAX_BYTES + 1);
            if (bytes.length > MAX_BYTES) {
                throw new InvalidException(describe("it is longer than 16 KiB"));
            }
            String text = UTF_8.newDecoder().decode(ByteBuffer.wrap(bytes)).toString();
            if (text.indexOf(0) >= 0) {
                throw new CharacterCodingException();
            }
            return text.replaceFirst("^\\x{feff}+", "");
        } catch (CharacterCodingException malformed) {
            throw new InvalidException(describe("it is not UTF-8"));
        } catch (IOException error) {
            throw new InvalidException(describe(reason(error)));
        }
    }

    /** Describes an error without the path. The exception itself contains the path, so it must not become a cause. */
    static String reason(IOException error) {
        if (error instanceof NoSuchFileException) {
            return "no such file";
        }
        if (error instanceof AccessDeniedException) {
            return "permission denied";
        }
        String text = error instanceof FileSystemException known ? known.getReason() : error.getMessage();
        return Objects.requireNonNullElse(text, error.getClass().getSimpleName());
    }

    private String describe(String reason) {
        return "cannot use the " + what + " file " + this + ": " + reason;
    }

    @Override
    public String toString() {
        boolean isPath = PATH_START.matcher(path.toString()).lookingAt() || Files.exists(path);
        return isPath && !Pem.isData(path) ? path.toString() : "(not shown, because it may be the " + what + " itself)";
    }
}
