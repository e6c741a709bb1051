package coracle.client;

import coracle.client.internal.json.Text;
import java.util.List;
import java.util.stream.Collectors;

/** Proof of a claim. A write with this option fails with {@code fence_stale} once the claim has ended. */
public final class FencingToken extends WriteOption {
    private final String header;
    private final long token;

    FencingToken(List<Claim.Hold> holds) {
        this(
                holds.stream()
                        .map(hold -> hold.family() + "/" + Text.segment(hold.name()) + "; token=" + hold.token())
                        .collect(Collectors.joining(", ")),
                holds.get(0).token());
    }

    private FencingToken(String header, long token) {
        super(call -> call.appendHeader("If-Held", header));
        this.header = header;
        this.token = token;
    }

    long token() {
        return token;
    }

    /** Returns the value of the {@code If-Held} header, for example {@code locks/deploy; token=811}. */
    @Override
    public String toString() {
        return header;
    }
}
