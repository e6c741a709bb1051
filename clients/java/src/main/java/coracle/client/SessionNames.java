package coracle.client;

import java.io.FileInputStream;
import java.io.IOException;
import java.net.URLDecoder;
import java.nio.charset.StandardCharsets;
import java.util.Locale;

/** Builds the default names of sessions. Other clients can read them, so they omit the program's arguments. */
final class SessionNames {
    /** A character has up to four bytes, and servers accept 512. */
    private static final int MAX_CHARACTERS = 128;

    private static final String PROCESS = processName();

    private SessionNames() {}

    /** Returns {@code PROGRAM@HOST/PID PURPOSE}. The purpose is an object's label or API path, or empty. */
    static String of(String purpose) {
        var name = new StringBuilder();
        (PROCESS + " " + label(purpose))
                .strip()
                .codePoints()
                .limit(MAX_CHARACTERS)
                .forEach(it -> {
                    boolean isInvalid = Character.isISOControl(it) || Character.getType(it) == Character.SURROGATE;
                    name.appendCodePoint(isInvalid ? '?' : it);
                });
        return name.toString();
    }

    private static String label(String object) {
        return object.startsWith("/v1/")
                ? URLDecoder.decode(object.substring("/v1/".length()), StandardCharsets.UTF_8)
                : object;
    }

    private static String processName() {
        try {
            long pid = ProcessHandle.current().pid();
            return String.format(Locale.ROOT, "%.32s@%.64s/%d", program(), host(), pid);
        } catch (SecurityException denied) {
            return "java";
        }
    }

    /** Returns the name of the jar or the simple name of the main class. */
    private static String program() {
        String main = System.getProperty("sun.java.command", "java").split(" ", 2)[0];
        String file = main.replaceFirst(".*[/\\\\]", "");
        return file.endsWith(".jar") || file.endsWith(".war") ? file : file.substring(file.lastIndexOf('.') + 1);
    }

    /** Avoids {@code InetAddress.getLocalHost}, which can wait for DNS. */
    private static String host() {
        try (var file = new FileInputStream("/proc/sys/kernel/hostname")) {
            return new String(file.readNBytes(MAX_CHARACTERS), StandardCharsets.UTF_8).strip();
        } catch (IOException notLinux) {
            var variables = System.getenv();
            return variables.getOrDefault("COMPUTERNAME", variables.getOrDefault("HOSTNAME", "unknown"));
        }
    }
}
