import coracle.client.Coracle;
import java.util.List;

/** Joins a group, and reads its share of the slots. */
final class Groups {
    private Groups() {}

    public static void main(String[] arguments) {
        try (var coracle = new Coracle()) {
            List<Long> slots;
            // docs:begin
            var workers = coracle.group("workers");
            // The member is renewed in the background, and rejoins if its session is lost.
            try (var me = workers.join("w1");
                    var changes = workers.watch()) {
                // Read the slots again after each update, because members join and leave.
                changes.next();
                slots = me.slots(16);
                System.out.println("my slots are " + slots);
            }
            // docs:end
            Expect.equal(16, slots.size());
            Expect.equal(0L, workers.show().size());
        }
    }
}
