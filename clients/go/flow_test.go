package coracle_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"reflect"
	"sync/atomic"
	"testing"
	"time"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/api"
)

func TestADeniedTakeIsAResult(t *testing.T) {
	t.Parallel()
	ctx, client := connect(t)
	limit := client.Rate(t.Name(), "1/1h", coracle.Burst(3))
	equal(t, must(limit.Take(ctx, coracle.Tokens(2))).Remaining, 1)
	denied := must(limit.Take(ctx, coracle.Tokens(2), coracle.Wait(time.Minute)))
	equal(t, denied.Allowed, false)
	equal(t, time.Duration(denied.RetryAfter) > time.Minute, true)
	equal(t, must(limit.Get(ctx)).Remaining, 1)
	expect(t, limit.Reset(ctx))
	expect(t, errorOf(limit.Get(ctx)), coracle.ErrRateNotFound)
	expect(t, errorOf(client.Rate(t.Name(), "1/1h", coracle.Tokens(2)).Take(ctx)), coracle.ErrInvalid)
}

func TestATakeWaitsLongerThanTheTimeout(t *testing.T) {
	t.Parallel()
	ctx, client := connect(t)
	_, hasty := connectTo(t, coracle.Config{URLs: []string{node.URL}, Timeout: 300 * time.Millisecond})
	must(client.Rate(t.Name(), "1/1s").Take(ctx))
	equal(t, must(hasty.Rate(t.Name(), "1/1s").Take(ctx, coracle.Wait(patience))).Allowed, true)
}

func TestATakeSendsItsWholeWaitAndIsAppliedOnce(t *testing.T) {
	t.Parallel()
	var firstWait atomic.Value
	url := intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if r.Method == "POST" && firstWait.CompareAndSwap(nil, r.URL.Query().Get("wait")) {
			forward.ServeHTTP(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		}
		forward.ServeHTTP(w, r)
	})
	ctx, client := connectTo(t, coracle.Config{URLs: []string{url}})
	taken := must(client.Rate(t.Name(), "1/1h", coracle.Burst(2)).Take(ctx, coracle.Wait(5*time.Minute)))
	equal(t, taken.Remaining, 1)
	equal(t, must(time.ParseDuration(firstWait.Load().(string))), 5*time.Minute)
}

func TestADueTimeReachesAWorker(t *testing.T) {
	t.Parallel()
	ctx, client := connect(t)
	schedule := client.Schedule(t.Name())
	message := &api.ScheduleMessageRequest{Value: coracle.Text("report")}
	every := new(api.Duration(time.Second))
	expect(t, schedule.Configure(ctx, api.ScheduleConfigRequest{Every: every, Queue: "due-reports", Message: message}))
	working, stop := context.WithCancel(ctx)
	defer stop()
	var seen atomic.Value
	expect(t, must(schedule.Queue(ctx)).Work(working, func(_ context.Context, job *coracle.Job) error {
		defer stop()
		seen.Store(job.Headers["schedule-run"] + " " + job.Value.String())
		return schedule.Pause(ctx)
	}))
	shown := must(schedule.Get(ctx))
	first := shown.Runs[len(shown.Runs)-1]
	equal(t, shown.Paused, true)
	equal(t, first.State, api.ScheduleRunStateSucceeded)
	equal(t, seen.Load(), any(first.ID+" report"))
	expect(t, schedule.Resume(ctx))
	equal(t, must(schedule.Get(ctx)).Paused, false)

	at := time.Date(2100, 1, 1, 0, 0, 0, 123456, time.FixedZone("", 3600))
	expect(t, schedule.Configure(ctx, api.ScheduleConfigRequest{At: at, Topic: "due-reports"}))
	equal(t, must(schedule.Get(ctx)).Next[0].Unix(), at.Unix())
	equal(t, must(schedule.Trigger(ctx)).Run.State, api.ScheduleRunStatePublished)
	expect(t, errorOf(schedule.Queue(ctx)), coracle.ErrInvalid)
	expect(t, schedule.Delete(ctx))
	expect(t, errorOf(schedule.Queue(ctx)), coracle.ErrScheduleNotFound)
}

func TestFlowSettingsSurviveOtherChanges(t *testing.T) {
	t.Parallel()
	ctx, client := connect(t)
	queue := client.Queue(t.Name())
	expect(t, queue.Configure(ctx, api.QueueConfigRequest{
		Order: api.QueueOrderFair, GroupConcurrency: new(int64(2)), MaxInFlight: new(int64(3)),
		Rate: "100/1h", Burst: new(int64(4)), Dedup: api.QueueDedupWhileWaiting,
	}))
	expect(t, queue.Configure(ctx, api.QueueConfigRequest{Visibility: new(api.Duration(time.Minute))}))
	expect(t, queue.Pause(ctx))
	shown := must(queue.Get(ctx))
	equal(t, [3]string{string(shown.Order), shown.Rate, string(shown.Dedup)}, [3]string{"fair", "100/1h", "while_waiting"})
	equal(t, [3]int64{*shown.GroupConcurrency, shown.MaxInFlight, shown.Burst}, [3]int64{2, 3, 4})

	must(queue.Send(ctx, coracle.Text("first")))
	var reason api.QueueWaitingFor
	for message, err := range queue.Messages(ctx) {
		expect(t, err)
		reason = message.WaitingFor
	}
	equal(t, reason, api.QueueWaitingForPaused)
	expect(t, queue.Configure(ctx, api.QueueConfigRequest{MaxInFlight: new(int64(0))}))
	equal(t, must(queue.Get(ctx)).MaxInFlight, 0)
}

func TestACopiedConfigurationKeepsItsLimits(t *testing.T) {
	t.Parallel()
	ctx, client := connect(t)
	finalizer := &api.QueueFinalizerRequest{Value: api.Value{Bytes: []byte("{}\n"), ContentType: "application/json"}}
	for name, config := range map[string]api.QueueConfigRequest{
		"limits":  {Rate: "100/1m", MaxInFlight: new(int64(2)), Order: "fair"},
		"zeros":   {MaxDeliveries: new(int64(0)), GroupConcurrency: new(int64(0))},
		"barrier": {Kind: "barrier", Barrier: &api.QueueBarrierRequest{Size: new(int64(2)), Finalizer: finalizer}},
	} {
		original, copied := client.Queue(t.Name()+name), client.Queue(t.Name()+name+"-copy")
		expect(t, original.Configure(ctx, config))
		queue := must(original.Get(ctx))
		shown := queue.Config
		equal(t, shown.Rate, config.Rate)
		equal(t, shown.GroupConcurrency == 0, name == "zeros")
		expect(t, copied.Configure(ctx, must(queue.ConfigRequest())))
		if got := must(copied.Get(ctx)).Config; !reflect.DeepEqual(got, shown) {
			t.Errorf("%s: got %+v, want %+v", name, got, shown)
		}
	}
}

func TestSetFlowKeepsTheOtherSettings(t *testing.T) {
	t.Parallel()
	ctx, client := connect(t)
	queue := client.Queue(t.Name())
	expect(t, queue.Configure(ctx, api.QueueConfigRequest{MaxDeliveries: new(int64(9))}))
	expect(t, queue.SetFlow(ctx, api.QueueFlow{Rate: "5/1s"}))
	config := must(queue.Get(ctx)).Config
	equal(t, config.MaxDeliveries, 9)
	equal(t, config.Rate, "5/1s")
}
