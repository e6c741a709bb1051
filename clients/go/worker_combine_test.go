package coracle_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/api"
)

// connectWithAcks returns a client whose receives with acks go to handle. Its other requests go to the node.
func connectWithAcks(t *testing.T, handle func(http.ResponseWriter, *http.Request, http.Handler)) (context.Context, *coracle.Client) {
	return connectTo(t, coracle.Config{URLs: []string{intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if r.URL.Query().Has("acks") {
			handle(w, r, forward)
		} else {
			forward.ServeHTTP(w, r)
		}
	})}})
}

func fill(ctx context.Context, name string, count int) *coracle.Queue {
	queue := node.Client.Queue(name)
	must(queue.SendAll(ctx, slices.Repeat([]coracle.Message{{Value: coracle.Text("job")}}, count)))
	return queue
}

func awaitEmpty(ctx context.Context, t *testing.T, queue *coracle.Queue) {
	t.Helper()
	eventually(t, "all jobs are acknowledged", func() bool {
		state, err := queue.Get(ctx)
		return errors.Is(err, coracle.ErrQueueNotFound) || err == nil && state.Length == 0
	})
}

func TestABusyWorkerHandlesEachJobOnceThroughFailures(t *testing.T) {
	const total = 900
	const handlers = 8
	var receives atomic.Int64
	ctx, client := connectWithAcks(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		switch receives.Add(1) % 10 {
		case 2:
			forward.ServeHTTP(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		case 5:
			w.WriteHeader(http.StatusInsufficientStorage)
			fmt.Fprint(w, `{"code":"quota_exceeded","retry":"after_change","effect":"none"}`)
		case 8:
			// A success that settles nothing.
			fmt.Fprint(w, `{"items":[]}`)
		default:
			forward.ServeHTTP(w, r)
		}
	})
	queue := fill(ctx, "busy", total)

	var seen sync.Map
	var jobs atomic.Int64
	var running atomic.Int64
	go client.Queue("busy").Work(ctx, func(_ context.Context, job *coracle.Job) error {
		defer running.Add(-1)
		if now := running.Add(1); now > handlers {
			t.Errorf("%d handlers are running", now)
		}
		if _, isRepeated := seen.LoadOrStore(job.ID, true); isRepeated {
			t.Errorf("job %s was handled twice", job.ID)
		}
		jobs.Add(1)
		return nil
	}, coracle.Concurrency(handlers), coracle.Visibility(10*patience))

	awaitEmpty(ctx, t, queue)
	equal(t, jobs.Load(), total)
	equal(t, receives.Load() >= 10, true)
}

func TestTheOnlyConsumerKeepsItsOrderWhileItAcknowledgesInReceives(t *testing.T) {
	var receives atomic.Int64
	ctx, client := connectWithAcks(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		receives.Add(1)
		forward.ServeHTTP(w, r)
	})
	topic := client.Topic("exclusive-acks")
	subscription := topic.Subscription("s")
	expect(t, subscription.Declare(ctx, api.SubscriptionConfig{Mode: api.SubscriptionModeExclusive}))
	must(topic.PublishAll(ctx, slices.Repeat([]coracle.Message{{Value: coracle.Text("m")}}, 20)))

	working, stop := context.WithCancel(ctx)
	defer stop()
	var order []int64
	expect(t, subscription.Work(working, func(_ context.Context, delivery *coracle.Delivery) error {
		order = append(order, delivery.Seq)
		if len(order) == 20 {
			stop()
		}
		return nil
	}))

	equal(t, slices.IsSorted(order), true)
	equal(t, receives.Load(), 19)
	equal(t, must(subscription.Get(ctx)).Acked, 20)
}

func TestAShutdownSendsTheAcksOfAReceiveThatNeverArrives(t *testing.T) {
	arrived := make(chan struct{}, 100)
	ctx, client := connectWithAcks(t, func(_ http.ResponseWriter, r *http.Request, _ http.Handler) {
		arrived <- struct{}{}
		<-r.Context().Done()
	})
	queue := fill(ctx, "unarrived", 2)
	working, stop := context.WithCancel(ctx)
	result := background(func() error {
		return client.Queue("unarrived").Work(working, func(context.Context, *coracle.Job) error { return nil })
	})

	<-arrived
	stop()
	expect(t, <-result)
	state := must(queue.Get(ctx))
	equal(t, state.Length, 1)
	equal(t, state.Ready, 1)
}
