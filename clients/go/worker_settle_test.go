package coracle_test

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/api"
)

// connectWithStalledReceipt returns a client whose first ack or nack stalls, with its retries, until another has arrived.
func connectWithStalledReceipt(t *testing.T) (_ context.Context, _ *coracle.Client, stalled <-chan struct{}) {
	var first atomic.Pointer[string]
	hasStalled := make(chan struct{})
	overtaken := make(chan struct{})
	overtake := sync.OnceFunc(func() { close(overtaken) })

	ctx, client := connectTo(t, coracle.Config{URLs: []string{intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if strings.HasSuffix(r.URL.Path, "/ack") || strings.HasSuffix(r.URL.Path, "/nack") {
			receipt := r.URL.Query().Get("receipt")
			if first.CompareAndSwap(nil, &receipt) {
				close(hasStalled)
			} else if receipt != *first.Load() {
				overtake()
			}
			select {
			case <-overtaken:
			case <-r.Context().Done():
				return
			}
		}
		forward.ServeHTTP(w, r)
	})}})
	return ctx, client, hasStalled
}

func TestAStalledRequestDoesNotUseUpTheShutdownForOtherMessages(t *testing.T) {
	const handlers = 20
	for _, test := range []struct {
		name         string
		closesClient bool
		result       error
		left         int64
	}{
		{name: "stop-nacks", result: context.Canceled, left: handlers},
		{name: "stop-acks"},
		{name: "close-nacks", closesClient: true, result: context.Canceled, left: handlers},
		{name: "close-acks", closesClient: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			ctx, client, stalled := connectWithStalledReceipt(t)
			queue := fill(ctx, test.name, handlers)
			expect(t, queue.Configure(ctx, api.QueueConfigRequest{}))

			var running atomic.Int64
			working, stop := context.WithCancel(ctx)
			defer stop()
			result := background(func() error {
				return client.Queue(test.name).Work(working, func(ctx context.Context, _ *coracle.Job) error {
					isFirst := running.Add(1) == 1
					<-ctx.Done()
					if !isFirst {
						<-stalled
					}
					return test.result
				}, coracle.Concurrency(handlers), coracle.Visibility(10*patience))
			})
			eventually(t, "all handlers are running", func() bool { return running.Load() == handlers })

			if test.closesClient {
				client.Close()
			}
			stop()
			<-result
			state := must(queue.Get(ctx))
			equal(t, state.Ready, test.left)
			equal(t, state.Length, test.left)
		})
	}
}

func TestAStoppingWorkerRepeatsARequeueThatGetsNoResponse(t *testing.T) {
	var nacks atomic.Int64
	ctx, client := connectTo(t, coracle.Config{URLs: []string{intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if strings.HasSuffix(r.URL.Path, "/nack") && nacks.Add(1) == 1 {
			<-r.Context().Done()
			return
		}
		forward.ServeHTTP(w, r)
	})}})
	queue := fill(ctx, "unanswered-requeue", 1)

	working, stop := context.WithCancel(ctx)
	defer stop()
	<-background(func() error {
		return client.Queue("unanswered-requeue").Work(working, func(ctx context.Context, _ *coracle.Job) error {
			stop()
			<-ctx.Done()
			return ctx.Err()
		}, coracle.Visibility(10*patience))
	})

	equal(t, nacks.Load(), 2)
	equal(t, must(queue.Get(ctx)).Ready, 1)
}
