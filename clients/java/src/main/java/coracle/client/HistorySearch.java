package coracle.client;

import static coracle.client.internal.concurrent.Blocking.await;

import coracle.client.generated.Model;
import coracle.client.internal.Arguments;
import coracle.client.internal.Context;
import coracle.client.internal.concurrent.Futures;
import coracle.client.internal.transport.Call;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;

/** Reads the pages of one search for past events. A page can be empty and still have a successor. */
final class HistorySearch {
    private static final int PAGE_SIZE = 1000;

    private final Context context;
    private final Call call;

    HistorySearch(Context context, EventFilter filter) {
        this.context = context;
        call = Call.get("/v1/history").queries(Arguments.required("the filter", filter).parameters);
    }

    Stream<Model.HistoryEvent> stream() {
        call.query("limit", PAGE_SIZE);
        return Stream.iterate(readPage(), Objects::nonNull, page -> advance(page) ? readPage() : null)
                .flatMap(page -> page.items().stream());
    }

    CompletableFuture<List<Model.HistoryEvent>> newest(int max) {
        Arguments.positive("the number of events", max);
        var events = new ArrayList<Model.HistoryEvent>();
        return context.start(cancellation -> Futures.repeat(() -> {
            call.query("limit", Math.min(max - events.size(), PAGE_SIZE));
            return context.send(call, cancellation).thenApply(response -> {
                Model.History page = response.decode(Model.History::fromJson);
                events.addAll(page.items());
                return events.size() < max && advance(page) ? Optional.empty() : Optional.of(List.copyOf(events));
            });
        }));
    }

    private Model.History readPage() {
        return await(() -> context.call(call, Model.History::fromJson));
    }

    /** Moves to the page after this one, and returns whether there is one. */
    private boolean advance(Model.History page) {
        call.query("cursor", page.nextCursor());
        return page.nextCursor() != null;
    }
}
