package coracle.client.internal;

import java.text.Normalizer;
import java.util.regex.Pattern;

/** Compares names as the application spelled them with names that the server has normalized. */
public final class Names {
    /** The characters that Unicode calls default-ignorable. */
    private static final Pattern INVISIBLE = Pattern.compile(
            "[\\x{ad}\\x{34f}\\x{61c}\\x{115f}\\x{1160}\\x{17b4}\\x{17b5}"
                    + "\\x{180b}-\\x{180f}\\x{200b}-\\x{200f}\\x{202a}-\\x{202e}\\x{2060}-\\x{206f}\\x{3164}\\x{fe00}-\\x{fe0f}"
                    + "\\x{feff}\\x{ffa0}\\x{fff0}-\\x{fff8}\\x{1bca0}-\\x{1bca3}\\x{1d173}-\\x{1d17a}\\x{e0000}-\\x{e0fff}]");

    private static final Pattern SPACE = Pattern.compile("\\p{IsWhite_Space}");

    private Names() {}

    /** Returns a form that is equal for all spellings of a name. It ignores slightly more than the server does. */
    public static String fold(String name) {
        if (name.chars().allMatch(unit -> unit < 0x80)) {
            return name.strip();
        }
        String visible = SPACE.matcher(INVISIBLE.matcher(name).replaceAll("")).replaceAll(" ");
        return Normalizer.normalize(visible, Normalizer.Form.NFC).strip();
    }

    /** Whether the names can be the same. This JVM cannot normalize characters that are newer than it is. */
    public static boolean mayMatch(String given, String reported) {
        return given.equals(reported)
                || fold(given).equals(fold(reported))
                || !given.codePoints().allMatch(Character::isDefined);
    }
}
