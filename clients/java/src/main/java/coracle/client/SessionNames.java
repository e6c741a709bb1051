package coracle.client;

import java.io.FileInputStream;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.util.Locale;

/** Builds the default name of sessions. Other clients can read it, so it has no arguments and no lock names. */
final class SessionNames {
    private static final int MAX_HOST_BYTES = 128;

    /** {@code PROGRAM@HOST/PID}. */
    static final String DEFAULT = processName().replaceAll("[\\p{Cc}\\p{Cs}]", "?");

    private SessionNames() {}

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
            return new String(file.readNBytes(MAX_HOST_BYTES), StandardCharsets.UTF_8).strip();
        } catch (IOException notLinux) {
            var variables = System.getenv();
            return variables.getOrDefault("COMPUTERNAME", variables.getOrDefault("HOSTNAME", "unknown"));
        }
    }
}
