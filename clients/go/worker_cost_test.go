package coracle_test

import (
	"context"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"

	coracle "coracle.invalid/client"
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
