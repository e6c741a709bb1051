import coracle.client.Config;
import coracle.client.Coracle;
import coracle.client.Job;
import coracle.client.generated.Requests;
import io.opentelemetry.api.trace.Tracer;
import io.opentelemetry.api.trace.propagation.W3CTraceContextPropagator;
import io.opentelemetry.context.Context;
import io.opentelemetry.sdk.trace.ReadableSpan;
import io.opentelemetry.sdk.trace.SdkTracerProvider;
import io.opentelemetry.sdk.trace.export.SimpleSpanProcessor;
import io.opentelemetry.sdk.trace.export.SpanExporter;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;

/** Checks that each handler's span is a child of the span in which its message was published. */
public final class Main {
    private static final int COUNT = 50;
    // Without a processor, the SDK starts no spans.
    private static final Tracer tracer = SdkTracerProvider.builder()
            .addSpanProcessor(SimpleSpanProcessor.create(SpanExporter.composite()))
            .build()
            .get("test");
    private static final W3CTraceContextPropagator w3c = W3CTraceContextPropagator.getInstance();

    public static void main(String[] arguments) throws InterruptedException {
        var config = Config.fromEnvironment();
        config.traceparent(() -> {
            var carrier = new HashMap<String, String>();
            w3c.inject(Context.current(), carrier, Map::put);
            return carrier.get("traceparent");
        });

        var requests = new HashMap<String, String>();
        var parents = new ConcurrentHashMap<String, String>();
        var handled = new CountDownLatch(COUNT);
        try (var coracle = new Coracle(config)) {
            coracle.topic("orders").subscription("mail").declare(new Requests.SubscriptionConfig().forwardTo("mail"));
            for (int number = 0; number < COUNT; number++) {
                var span = tracer.spanBuilder("request").startSpan();
                requests.put("" + number, span.getSpanContext().getSpanId());
                try (var scope = span.makeCurrent()) {
                    coracle.async().topic("orders").publish("" + number);
                }
            }

            coracle.queue("mail").work(1, job -> {
                try {
                    parents.put(job.text(), parentOfHandlerSpan(job));
                } finally {
                    handled.countDown();
                }
            });
            handled.await();
        }

        if (!parents.equals(requests)) {
            throw new AssertionError("the handlers' parents are " + parents + ", but the requests are " + requests);
        }
    }

    private static String parentOfHandlerSpan(Job<?> job) {
        var parent = w3c.extract(Context.root(), Map.of("traceparent", job.traceparent().orElse("")), Map::get);
        var span = tracer.spanBuilder("handler").setParent(parent).startSpan();
        return ((ReadableSpan) span).getParentSpanContext().getSpanId();
    }
}
