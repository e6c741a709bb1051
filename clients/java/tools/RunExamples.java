/** Runs the named examples in one JVM, which is much cheaper than starting one for each. */
final class RunExamples {
    private RunExamples() {}

    public static void main(String[] names) throws ReflectiveOperationException {
        if (names.length == 0) {
            throw new IllegalArgumentException("pass the names of the examples");
        }
        for (String name : names) {
            System.out.println("example " + name);
            var main = Class.forName(name).getMethod("main", String[].class);
            main.setAccessible(true);
            main.invoke(null, (Object) new String[0]);
        }
    }
}
