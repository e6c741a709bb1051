import java.io.IOException;
import java.lang.reflect.Modifier;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;

/** Lists the parts of each public record, enum and sealed type in a folder of classes. Programs can match on them. */
public final class ClosedTypes {
    private ClosedTypes() {}

    public static void main(String[] arguments) throws IOException, ClassNotFoundException {
        Path folder = Path.of(arguments[0]);
        List<String> names;
        try (var files = Files.walk(folder)) {
            names = files.map(file -> folder.relativize(file).toString().replace('/', '.'))
                    .filter(name -> name.endsWith(".class") && !name.contains("-") && !name.contains(".internal."))
                    .map(name -> name.substring(0, name.length() - ".class".length()))
                    .toList();
        }
        for (String name : names) {
            Class<?> type = Class.forName(name, false, ClassLoader.getSystemClassLoader());
            if (isPublic(type) && (type.isRecord() || type.isEnum() || type.isSealed())) {
                System.out.println(name + " " + parts(type));
            }
        }
    }

    private static boolean isPublic(Class<?> type) {
        return type == null || (Modifier.isPublic(type.getModifiers()) && isPublic(type.getEnclosingClass()));
    }

    private static List<?> parts(Class<?> type) {
        if (type.isRecord()) {
            return Arrays.asList(type.getRecordComponents());
        }
        if (type.isEnum()) {
            return Arrays.stream(type.getEnumConstants())
                    .map(constant -> ((Enum<?>) constant).name())
                    .toList();
        }
        return Arrays.stream(type.getPermittedSubclasses())
                .map(Class::getName)
                .sorted()
                .toList();
    }
}
