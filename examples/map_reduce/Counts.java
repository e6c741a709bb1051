import java.util.Arrays;
import java.util.Map;
import java.util.TreeMap;
import java.util.stream.Collectors;

/** Word counts, and their text form: one line such as {@code raft 17} per word. */
final class Counts {
    private Counts() {}

    static Map<String, Long> of(String text) {
        return Arrays.stream(text.split(" "))
                .collect(Collectors.groupingBy(word -> word, TreeMap::new, Collectors.counting()));
    }

    static String format(Map<String, Long> counts) {
        return counts.entrySet().stream()
                .map(entry -> entry.getKey() + " " + entry.getValue())
                .collect(Collectors.joining("\n"));
    }

    static Map<String, Long> parse(String text) {
        var counts = new TreeMap<String, Long>();
        text.lines().map(line -> line.split(" ")).forEach(pair -> counts.put(pair[0], Long.valueOf(pair[1])));
        return counts;
    }
}
