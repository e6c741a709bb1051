package coracle_test

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/internal/clock"
)

// workOn runs a worker whose handler counts its jobs, until the test ends.
func workOn(ctx context.Context, queue *coracle.Queue, options ...coracle.Option) (jobs *atomic.Int64) {
	jobs = new(atomic.Int64)
	go queue.Work(ctx, func(context.Context, *coracle.Job) error {
		jobs.Add(1)
		return nil
	}, options...)
	return jobs
}

func TestDrainingAQueueTakesFewWritesPerJob(t *testing.T) {
	const total = 1200
	var writes atomic.Int64
	ctx, client := connectTo(t, coracle.Config{URLs: []string{intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if r.Method == "POST" {
			writes.Add(1)
		}
		forward.ServeHTTP(w, r)
	})}})
	queue := node.Client.Queue("drained")
	for range total / 100 {
		must(queue.SendAll(ctx, slices.Repeat([]coracle.Message{{Value: coracle.Text("job")}}, 100)))
	}
	jobs := workOn(ctx, client.Queue("drained"), coracle.Concurrency(60))
	eventually(t, "all jobs are acknowledged", func() bool {
		state, err := queue.Get(ctx)
		return jobs.Load() >= total && (err != nil || state.Length == 0)
	})
	equal(t, jobs.Load(), total)
	t.Logf("%d writes for %d jobs", writes.Load(), total)
	if writes.Load() > total/4 {
		t.Fail()
	}
}

func TestAWorkerShortensItsWaitAfterAProxyHasCutItOff(t *testing.T) {
	waits, cut := make(chan time.Duration, 10), make(chan struct{})
	var receives atomic.Int64
	ctx, client := connectTo(t, coracle.Config{URLs: []string{intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if strings.HasSuffix(r.URL.Path, "/receive") {
			waits <- must(time.ParseDuration(r.URL.Query().Get("wait")))
			if receives.Add(1) == 1 {
				<-cut
				w.WriteHeader(http.StatusGatewayTimeout)
				return
			}
		}
		forward.ServeHTTP(w, r)
	})}})
	workOn(ctx, client.Queue("cut-off"), coracle.Visibility(time.Hour))
	equal(t, <-waits, 10*time.Minute)
	clock.Advance(time.Minute)
	close(cut)
	equal(t, <-waits < 2*time.Minute, true)
	must(node.Client.Queue("cut-off").Send(ctx, coracle.Text("job")))
	equal(t, <-waits < 2*time.Minute, true)
}

func TestAWorkerRepeatsAReceiveThatIsStuckBehindALoadBalancer(t *testing.T) {
	var receives atomic.Int64
	ctx, client := connectTo(t, coracle.Config{URLs: []string{intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if strings.HasSuffix(r.URL.Path, "/receive") && receives.Add(1) == 1 {
			<-r.Context().Done()
			return
		}
		forward.ServeHTTP(w, r)
	})}})
	must(node.Client.Queue("stuck").Send(ctx, coracle.Text("job")))
	jobs := workOn(ctx, client.Queue("stuck"), coracle.Visibility(time.Hour))
	eventually(t, "the worker waits", func() bool { return receives.Load() == 1 })
	clock.Advance(time.Minute)
	eventually(t, "the job has run", func() bool { return jobs.Load() == 1 })
}
