package coracle_test

import (
	"testing"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/api"
)

func TestTheGuardOfABarrierQueueControlsIt(t *testing.T) {
	ctx, client := connect(t)
	queue := client.Queue("guarded-control")
	expect(t, queue.Configure(ctx, api.QueueConfigRequest{
		Kind: "barrier", Barrier: &api.QueueBarrierRequest{Guard: "locks/control", Size: api.Ptr[int64](9)},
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
