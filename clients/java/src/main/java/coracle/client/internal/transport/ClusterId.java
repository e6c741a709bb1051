package coracle.client.internal.transport;

/**
 * The {@code Coracle-Cluster} header of a response. All parts are empty for a proxy.
 *
 * @param incarnation is empty for a node that is still joining
 */
public record ClusterId(String header, String id, String incarnation, long epoch) {
    public static final ClusterId UNKNOWN = new ClusterId("", "", "", 0);
    static final String HEADER = "Coracle-Cluster";

    static ClusterId parse(String header) {
        String[] parts = header.split(";", -1);
        String incarnation = "";
        long epoch = 0;
        for (String part : parts) {
            String parameter = part.strip();
            if (parameter.startsWith("incarnation=")) {
                incarnation = parameter.substring("incarnation=".length());
            } else if (parameter.matches("epoch=\\d{1,18}")) {
                epoch = Long.parseLong(parameter.substring("epoch=".length()));
            }
        }
        return new ClusterId(header, parts[0].strip(), incarnation, epoch);
    }

    /** Whether the two are certainly different clusters. */
    public boolean conflictsWith(ClusterId other) {
        return differ(id, other.id) || differ(incarnation, other.incarnation);
    }

    private static boolean differ(String first, String second) {
        return !first.isEmpty() && !second.isEmpty() && !first.equals(second);
    }
}
