package tracing

import (
	"context"
	"maps"
	"net/http"
	"strconv"
	"sync"
	"testing"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/api"
	"go.opentelemetry.io/otel/propagation"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
)

const count = 50

func TestHandlerSpanIsChildOfPublishingSpan(t *testing.T) {
	tracer := sdk.NewTracerProvider().Tracer("test")
	w3c := propagation.TraceContext{}
	config, err := coracle.ConfigFromEnv()
	check(t, err)
	config.InjectHeaders = func(ctx context.Context, header http.Header) { w3c.Inject(ctx, propagation.HeaderCarrier(header)) }
	client, err := coracle.New(config)
	check(t, err)
	defer client.Close()

	forwarding := api.SubscriptionConfig{ForwardTo: new("mail")}
	check(t, client.Topic("orders").Subscription("mail").Declare(context.Background(), forwarding))

	requests := map[string]trace.SpanID{}
	var publishes sync.WaitGroup
	for number := range count {
		order := strconv.Itoa(number)
		ctx, span := tracer.Start(context.Background(), "request")
		requests[order] = span.SpanContext().SpanID()
		publishes.Go(func() {
			if _, err := client.Topic("orders").Publish(ctx, coracle.Text(order)); err != nil {
				t.Error(err)
			}
		})
	}
	publishes.Wait()

	parents := map[string]trace.SpanID{}
	untilDone, done := context.WithCancel(context.Background())
	defer done()
	check(t, client.Queue("mail").Work(untilDone, func(ctx context.Context, job *coracle.Job) error {
		parent := w3c.Extract(ctx, propagation.MapCarrier{"traceparent": job.Traceparent})
		_, span := tracer.Start(parent, "handler")
		parents[job.Value.String()] = span.(sdk.ReadOnlySpan).Parent().SpanID()
		if len(parents) == count {
			done()
		}
		return nil
	}))

	if !maps.Equal(parents, requests) {
		t.Fatalf("the handlers' parents are %v, but the requests' spans are %v", parents, requests)
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
