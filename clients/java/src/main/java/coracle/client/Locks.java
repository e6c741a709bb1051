package coracle.client;

import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.client.internal.Arguments;
import coracle.client.internal.Context;
import coracle.client.internal.json.Text;
import coracle.client.internal.transport.Call;
import java.util.Arrays;
import java.util.List;
import java.util.stream.Stream;

/** Several locks that are granted together or not at all. Losing one of them ends the whole claim. */
public final class Locks extends Claimable<Locks> {
    private final List<String> exclusive;
    private final List<String> shared;

    Locks(Context context, String... names) {
        this(context, ClaimSettings.DEFAULT, checked(names), List.of());
    }

    private Locks(Context context, ClaimSettings settings, List<String> exclusive, List<String> shared) {
        super(context, settings);
        this.exclusive = exclusive;
        this.shared = shared;
    }

    private static List<String> checked(String... names) {
        Arrays.stream(Arguments.required("the names", names)).forEach(Text::segment);
        return List.of(names);
    }

    /** Adds locks that are claimed as one of many readers. */
    public Locks andShared(String... names) {
        return new Locks(
                context,
                settings,
                exclusive,
                Stream.concat(shared.stream(), checked(names).stream()).toList());
    }

    /** Declares an enclosing lock, like {@link Lock#within}. */
    public Locks within(Claim enclosing) {
        return with(settings.within(enclosing));
    }

    @Override
    Locks with(ClaimSettings changed) {
        return new Locks(context, changed, exclusive, shared);
    }

    @Override
    Acquisition.Target target() {
        var names = Stream.concat(exclusive.stream(), shared.stream()).toList();
        Arguments.positive("the number of locks", names.size());
        var items = Stream.concat(
                        exclusive.stream().map(name -> new Requests.LockRef().name(name)),
                        shared.stream()
                                .map(name -> new Requests.LockRef().name(name).mode("shared")))
                .toList();
        return new Acquisition.Target(
                "locks",
                names,
                "release",
                () -> Call.post("/v1/locks").json(new Requests.AcquireMany().items(items)),
                response -> response.decode(Model.AcquiredManyOrWaiting::fromJson).items().stream()
                        .map(item -> new Claim.Hold("locks", item.name(), item.token()))
                        .toList());
    }
}
