package coracle_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/api"
)

// connectWithRounds returns a client whose receives without a wait go to handle.
func connectWithRounds(t *testing.T, handle func(http.ResponseWriter, *http.Request, http.Handler)) (context.Context, *coracle.Client) {
	return connectTo(t, coracle.Config{URLs: []string{intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if strings.HasSuffix(r.URL.Path, "/receive") && !r.URL.Query().Has("wait") {
			handle(w, r, forward)
		} else {
			forward.ServeHTTP(w, r)
		}
	})}})
}

func TestAStalledReceiveDoesNotDelayTheOthersOfItsRound(t *testing.T) {
	const handlers = 350
	resume := make(chan struct{})
	var isStalled atomic.Bool
	ctx, client := connectWithRounds(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if r.URL.Query().Get("max") == "50" {
			isStalled.Store(true)
			select {
			case <-resume:
			case <-r.Context().Done():
				return
			}
		}
		forward.ServeHTTP(w, r)
	})
	queue := fill(ctx, "rounds", 900)

	var running atomic.Int64
	working, stop := context.WithCancel(ctx)
	defer stop()
	result := background(func() error {
		return client.Queue("rounds").Work(working, func(ctx context.Context, _ *coracle.Job) error {
			running.Add(1)
			<-ctx.Done()
			return ctx.Err()
		}, coracle.Concurrency(handlers), coracle.ShutdownGrace(0))
	})

	eventually(t, "the other receives have started their handlers", func() bool { return isStalled.Load() && running.Load() == 300 })
	close(resume)
	eventually(t, "all handlers are running", func() bool { return running.Load() == handlers })
	equal(t, must(queue.Get(ctx)).Ready, 900-handlers)

	stop()
	expect(t, <-result)
	equal(t, must(queue.Get(ctx)).Ready, 900)
}

func TestAFullBatchOfRequeuesWaitsForNoOther(t *testing.T) {
	const handlers = 250
	// The first nack stalls until a second one is in flight.
	var nacks atomic.Int64
	overlap := make(chan struct{})
	ctx, client := connectTo(t, coracle.Config{URLs: []string{intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if strings.HasSuffix(r.URL.Path, "/nack") {
			if nacks.Add(1) == 2 {
				close(overlap)
			}
			select {
			case <-overlap:
			case <-time.After(patience):
			}
		}
		forward.ServeHTTP(w, r)
	})}})
	queue := fill(ctx, "requeued", 300)

	var running atomic.Int64
	working, stop := context.WithCancel(ctx)
	defer stop()
	expect(t, client.Queue("requeued").Work(working, func(ctx context.Context, _ *coracle.Job) error {
		if running.Add(1) == handlers {
			stop()
		}
		<-ctx.Done()
		return ctx.Err()
	}, coracle.Concurrency(handlers), coracle.ShutdownGrace(0)))

	equal(t, must(queue.Get(ctx)).Ready, 300)
}

func TestASlowOnGapDoesNotDelayTheOtherReceivesOfItsRound(t *testing.T) {
	const handlers = 350
	var running atomic.Int64
	othersHaveStarted := make(chan struct{})
	dropOldest := sync.OnceFunc(func() {
		config := api.TopicConfigRequest{MaxMessages: new(int64(500))}
		if err := node.Client.Topic("overtaken").Configure(t.Context(), config); err != nil {
			t.Error(err)
		}
	})
	ctx, client := connectWithRounds(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		dropOldest()
		if r.URL.Query().Get("max") == "50" {
			select {
			case <-othersHaveStarted:
			case <-r.Context().Done():
				return
			}
		}
		forward.ServeHTTP(w, r)
	})
	topic := client.Topic("overtaken")
	subscription := topic.Subscription("s")
	expect(t, subscription.Declare(ctx, api.SubscriptionConfig{}))
	must(topic.PublishAll(ctx, slices.Repeat([]coracle.Message{{Value: coracle.Text("m")}}, 900)))

	working, stop := context.WithCancel(ctx)
	defer stop()
	finish := make(chan struct{})
	handle := func(ctx context.Context, _ *coracle.Delivery) error {
		if running.Add(1) == 300 {
			close(othersHaveStarted)
		}
		select {
		case <-finish:
		case <-ctx.Done():
		}
		return nil
	}
	var gap atomic.Pointer[api.Gap]
	reload := func(missed api.Gap) {
		gap.Store(&missed)
		<-working.Done()
	}
	result := background(func() error {
		return subscription.Work(working, handle, coracle.Concurrency(handlers), coracle.OnGap(reload))
	})

	eventually(t, "all handlers are running", func() bool { return running.Load() == handlers })
	eventually(t, "the gap is reported", func() bool { return gap.Load() != nil })
	equal(t, *gap.Load(), api.Gap{From: 100, To: 400})

	close(finish)
	eventually(t, "the acks do not wait for OnGap", func() bool { return must(subscription.Get(ctx)).Acked == handlers })
	stop()
	expect(t, <-result)
}

func TestConcurrentReceivesHandleEachMessageOnceThroughFailures(t *testing.T) {
	const total = 4000
	var receives atomic.Int64
	var keys sync.Map
	ctx, client := connectWithRounds(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		// A node replays the response to a request that it has applied, whatever its quota.
		if _, isRetry := keys.LoadOrStore(r.Header.Get("Idempotency-Key"), true); isRetry {
			forward.ServeHTTP(w, r)
			return
		}

		switch receives.Add(1) % 9 {
		case 2:
			forward.ServeHTTP(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		case 7:
			w.WriteHeader(http.StatusInsufficientStorage)
			fmt.Fprint(w, `{"code":"quota_exceeded","retry":"after_change","effect":"none"}`)
		default:
			forward.ServeHTTP(w, r)
		}
	})
	queue := client.Queue("backlog")
	topic := client.Topic("backlog")
	subscription := topic.Subscription("s")
	expect(t, subscription.Declare(ctx, api.SubscriptionConfig{}))
	for range total / 100 {
		fill(ctx, "backlog", 100)
		must(topic.PublishAll(ctx, slices.Repeat([]coracle.Message{{Value: coracle.Text("m")}}, 100)))
	}

	var seen sync.Map
	var handled atomic.Int64
	handle := func(id any) error {
		if _, isRepeated := seen.LoadOrStore(id, true); isRepeated {
			t.Errorf("message %v was handled twice", id)
		}
		handled.Add(1)
		return nil
	}
	options := []coracle.Option{coracle.Concurrency(450), coracle.Visibility(10 * patience)}
	go queue.Work(ctx, func(_ context.Context, job *coracle.Job) error { return handle(job.ID) }, options...)
	go subscription.Work(ctx, func(_ context.Context, delivery *coracle.Delivery) error { return handle(delivery.Seq) }, options...)

	awaitEmpty(ctx, t, queue)
	eventually(t, "all deliveries are acknowledged", func() bool { return must(subscription.Get(ctx)).Acked == total })
	equal(t, handled.Load(), 2*total)
	equal(t, receives.Load() >= 18, true)
}
