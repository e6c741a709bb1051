import coracle.client.Coracle;

/** Reserves IDs, and sells seats up to a limit. */
final class Counters {
    private Counters() {}

    public static void main(String[] arguments) {
        try (var coracle = new Coracle()) {
            coracle.counter("seats-sold").set(38);
            // docs:begin
            // Reserve a hundred IDs with one call.
            var ids = coracle.counter("order-ids").add(100);
            System.out.println("IDs " + (ids.previous() + 1) + " to " + ids.value());

            // At most 40 seats are sold, even with many concurrent sellers.
            var sold = coracle.counter("seats-sold").addWithin(2, 0, 40);
            System.out.println("seats " + (sold.previous() + 1) + " to " + sold.value());
            // docs:end
            Expect.equal(100L, ids.value() - ids.previous());
            Expect.equal(40L, sold.value());
        }
    }
}
