package coracle.client.internal.transport;

import coracle.client.internal.Context;
import coracle.client.internal.concurrent.Cancellation;

/** Lets tests in other packages simulate a backlog of renewals. */
public final class UsualSlots {
    private UsualSlots() {}

    public static void takeAll(Context context) {
        for (int i = 0; i < 100; i++) {
            context.transport().usualSlots.acquire(context.scheduler().now(), new Cancellation(), () -> {});
        }
    }
}
