package coracle_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/api"
)

func TestAHandlerCanFailInAnyWay(t *testing.T) {
	ctx, client := connect(t)
	queue := client.Queue("failures")
	expect(t, queue.Configure(ctx, api.QueueConfigRequest{MaxDeliveries: new(int64(1))}))
	must(queue.SendAll(ctx, []coracle.Message{{Value: coracle.Text("panic")}, {Value: coracle.Text("Goexit")}, {Value: coracle.Text("long")}}))
	working, stop := context.WithCancel(ctx)
	result := background(func() error {
		return queue.Work(working, func(_ context.Context, job *coracle.Job) error {
			switch job.Value.String() {
			case "panic":
				panic("boom")
			case "Goexit":
				runtime.Goexit()
			}
			return errors.New("long\n\xff\x00" + strings.Repeat("锁", 5000))
		})
	})
	eventually(t, "all messages are dead", func() bool { return must(queue.Get(ctx)).Dead == 3 })
	stop()
	expect(t, <-result)
	for message, err := range queue.Messages(ctx, coracle.InState("dead")) {
		if reason := must(message, err).Dead.Reason; !strings.Contains(reason, message.Value.String()) {
			t.Errorf("the reason for %q is %q", message.Value, reason)
		}
	}
	equal(t, must(queue.Redrive(ctx)), 3)
}

func TestAPermanentErrorSkipsTheRetries(t *testing.T) {
	ctx, client := connect(t)
	queue := client.Queue("permanent")
	must(queue.Send(ctx, coracle.Text("m")))
	working, stop := context.WithCancel(ctx)
	defer stop()
	// The grace period keeps the failure from counting as an interruption.
	expect(t, queue.Work(working, func(ctx context.Context, job *coracle.Job) error {
		stop()
		must(queue.Get(ctx))
		return coracle.Permanent(errors.New("malformed"))
	}, coracle.ShutdownGrace(patience)))
	equal(t, must(client.Queue("permanent.dead").Get(ctx)).Ready, 1)
}

func TestAPostponedJobUsesNoDelivery(t *testing.T) {
	ctx, client := connect(t)
	queue := client.Queue("postponed")
	must(queue.Send(ctx, coracle.Text("m")))
	working, stop := context.WithCancel(ctx)
	defer stop()

	expect(t, queue.Work(working, func(context.Context, *coracle.Job) error {
		stop()
		return fmt.Errorf("not yet: %w", coracle.Postpone(time.Hour))
	}, coracle.ShutdownGrace(patience)))

	message := collect(queue.Messages(ctx))[0]
	equal(t, fmt.Sprint(message.State), "delayed")
	equal(t, message.Deliveries, 0)
}

func TestAHandlerCanAcknowledgeInATransaction(t *testing.T) {
	ctx, client := connect(t)
	queue := client.Queue("once")
	must(queue.Send(ctx, coracle.Text("m")))
	working, stop := context.WithCancel(ctx)
	defer stop()
	var first, second error
	expect(t, queue.Work(working, func(ctx context.Context, job *coracle.Job) error {
		defer stop()
		txn := client.Txn().Add("once", 1).Ack(job)
		first, second = errorOf(txn.Commit(ctx)), errorOf(txn.Commit(ctx))
		return nil
	}))
	expect(t, first)
	expect(t, second, coracle.ErrReceiptStale)
	equal(t, must(client.Counter("once").Get(ctx)).Value, 1)
}

func TestAWorkerReportsAMissingSubscriptionAndGaps(t *testing.T) {
	ctx, client := connect(t)
	topic := client.Topic("gaps")
	working, stop := context.WithCancel(ctx)
	defer stop()
	var gap api.Gap
	work := func() error {
		return topic.Subscription("s").Work(working, func(ctx context.Context, delivery *coracle.Delivery) error {
			defer stop()
			if err := errorOf(client.Txn().AckDelivery(delivery).Commit(ctx)); err != nil {
				t.Error(err)
			}
			return nil
		}, coracle.OnGap(func(g api.Gap) { gap = g }))
	}
	expect(t, topic.Configure(ctx, api.TopicConfigRequest{MaxMessages: new(int64(1))}))
	expect(t, work(), coracle.ErrSubscriptionNotFound)
	expect(t, topic.Subscription("s").Configure(ctx, api.SubscriptionConfig{}))
	must(topic.Publish(ctx, coracle.Text("1")))
	must(topic.Publish(ctx, coracle.Text("2")))
	expect(t, work())
	equal(t, gap, api.Gap{From: 0, To: 1})
}

func TestABarrierQueueBroadcastsAfterItsSignal(t *testing.T) {
	ctx, client := connect(t)
	queue := client.Queue("broadcast")
	barrier := api.QueueBarrierRequest{Signals: []string{"go"}, Delivery: api.QueueDeliveryBroadcast, Guard: "locks/guard"}
	expect(t, queue.Configure(ctx, api.QueueConfigRequest{Kind: api.QueueKindBarrier, Barrier: &barrier}))
	must(queue.Send(ctx, coracle.Text("a"), coracle.ItemID("a"), coracle.Header("Upper", "x")))
	must(queue.Send(ctx, coracle.Text("b"), coracle.ItemID("b")))
	expect(t, errorOf(queue.Broadcast(ctx, 0, coracle.Wait(0))), coracle.ErrNotAcquired)
	expect(t, client.Lock("guard").Run(ctx, func(ctx context.Context, fence coracle.Fence) error {
		return queue.Signal(ctx, "go", fence)
	}))
	released := must(queue.Broadcast(ctx, 0))
	equal(t, len(released.Items), 2)
	expect(t, errorOf(queue.Broadcast(ctx, released.Generation, coracle.Wait(0))), coracle.ErrNotAcquired)
	expect(t, queue.Work(ctx, func(context.Context, *coracle.Job) error { return nil }), coracle.ErrInvalid)
}

func TestClosingAWorkersSessionWaitsForItsHandler(t *testing.T) {
	ctx, client := connect(t)
	queue := client.Queue("single")
	expect(t, queue.Configure(ctx, api.QueueConfigRequest{SingleActive: new(true)}))
	must(queue.Send(ctx, coracle.Text("1")))
	session := must(client.Session(ctx, time.Minute))
	err := queue.Work(ctx, func(handling context.Context, _ *coracle.Job) error {
		expect(t, session.Close(ctx), coracle.ErrStillRunning)
		<-handling.Done()
		expect(t, context.Cause(handling), coracle.ErrClaimLost)
		equal(t, must(queue.Get(ctx)).InFlight, 1)
		return handling.Err()
	}, coracle.InSession(session))
	expect(t, err, session.Check())
	eventually(t, "the message is requeued", func() bool { return must(queue.Get(ctx)).InFlight == 0 })
}
