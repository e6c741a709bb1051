package coracle_test

import (
	"context"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/api"
)

func TestTheGuardOfABarrierQueueControlsIt(t *testing.T) {
	ctx, client := connect(t)
	queue := client.Queue("guarded-control")
	expect(t, queue.Configure(ctx, api.QueueConfigRequest{
		Kind: "barrier", Barrier: &api.QueueBarrierRequest{Guard: "locks/control", Size: new(int64(9))},
	}))
	fence := must(client.Lock("control").Acquire(ctx)).Fence()

	expect(t, queue.Pause(ctx, fence))
	equal(t, must(queue.Get(ctx)).Config.Paused, true)
	expect(t, queue.Resume(ctx, fence))
	equal(t, must(queue.Get(ctx)).Config.Paused, false)

	must(queue.Send(ctx, coracle.Text("dropped")))
	expect(t, queue.BreakGeneration(ctx, "test", coracle.OnBreak("drop"), fence))
	must(queue.Send(ctx, coracle.Text("released")))
	expect(t, queue.ReleaseGeneration(ctx, fence))
	equal(t, must(queue.Get(ctx)).Ready, 1)
}

func TestAMessageCanBeDeleted(t *testing.T) {
	ctx, client := connect(t)
	queue := client.Queue("deleted-message")
	must(queue.Send(ctx, coracle.Text("kept")))
	expect(t, queue.DeleteMessage(ctx, must(queue.Send(ctx, coracle.Text("a"))).ID))
	equal(t, must(queue.Get(ctx)).Ready, 1)
}

func TestAnInstanceCanBeDrained(t *testing.T) {
	ctx, client := connect(t)
	service := client.Service("drained-by-handle")
	registration := must(service.Register(ctx, coracle.Instance{Address: "a"}))
	expect(t, service.Drain(ctx, registration.ID(), patience))
	equal(t, must(service.Instances(ctx))[0].Status, api.InstanceStatusDraining)
}

func TestAMessageCanBeReadByID(t *testing.T) {
	ctx, client := connect(t)
	queue := client.Queue("read-message")
	id := must(queue.Send(ctx, coracle.Text("a"))).ID
	equal(t, must(queue.Message(ctx, id)).ID, id)
	expect(t, queue.DeleteMessage(ctx, id))
	expect(t, errorOf(queue.Message(ctx, id)), coracle.ErrMessageNotFound)
}

func TestAStandbyWorkerTakesOverAnExclusiveSubscription(t *testing.T) {
	var receives atomic.Int32
	url := intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if strings.HasSuffix(r.URL.Path, "/receive") {
			receives.Add(1)
			query := r.URL.Query()
			query.Set("wait", "50ms")
			r.URL.RawQuery = query.Encode()
		}
		forward.ServeHTTP(w, r)
	})
	ctx, client := connectTo(t, coracle.Config{URLs: []string{url}})
	topic := client.Topic("exclusive-worker")
	must(topic.Publish(ctx, coracle.Text("creates the topic")))
	subscription := topic.Subscription("only")
	expect(t, subscription.Configure(ctx, api.SubscriptionConfig{Mode: "exclusive"}))
	must(topic.Publish(ctx, coracle.Text("a")))
	var handled atomic.Int32
	work := func(session *coracle.Session) <-chan error {
		return background(func() error {
			return subscription.Work(ctx, func(ctx context.Context, _ *coracle.Delivery) error {
				handled.Add(1)
				<-ctx.Done()
				return ctx.Err()
			}, coracle.InSession(session))
		})
	}
	active, standby := must(client.Session(ctx, patience)), must(client.Session(ctx, patience))
	first := work(active)
	eventually(t, "the first worker has the message", func() bool { return handled.Load() == 1 })
	before := receives.Load()
	second := work(standby)
	eventually(t, "the standby has waited twice", func() bool { return receives.Load() > before+2 })
	equal(t, handled.Load(), 1)
	expect(t, active.Close(ctx))
	expect(t, <-first, coracle.ErrClosed)
	eventually(t, "the standby has the message", func() bool { return handled.Load() == 2 })
	expect(t, standby.Close(ctx))
	expect(t, <-second, coracle.ErrClosed)
}

func TestAGroupCanBeAwaited(t *testing.T) {
	ctx, client := connect(t)
	group := client.Group("awaited-size")
	expect(t, errorOf(group.WaitForSize(ctx, 1, coracle.Wait(0))), coracle.ErrNotAcquired)
	must(group.Join(ctx, "a", coracle.Text("")))
	expect(t, errorOf(group.WaitForSize(ctx, 2, coracle.Wait(0))), coracle.ErrNotAcquired)
	joined := background(func() error { return errorOf(group.Join(ctx, "b", coracle.Text(""))) })
	equal(t, len(must(group.WaitForSize(ctx, 2)).Members), 2)
	expect(t, <-joined)
}

func TestAClaimCanBeTransferred(t *testing.T) {
	ctx, client := connect(t)
	lock := client.Lock("transferred")
	successor := must(client.Session(ctx, patience))
	claim := must(lock.Acquire(ctx))
	expect(t, claim.Run(ctx, func(ctx context.Context, _ coracle.Fence) error {
		gone := must(client.Session(ctx, patience))
		expect(t, gone.Close(ctx))
		equal(t, claim.Transfer(ctx, gone.ID()) != nil, true)
		expect(t, claim.Check())
		return claim.Transfer(ctx, successor.ID())
	}))
	expect(t, claim.Check(), coracle.ErrClosed)
	equal(t, must(lock.Get(ctx)).Holders[0].Session, successor.ID())
}
