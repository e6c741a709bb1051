package coracle_test

import (
	"testing"
	"time"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/api"
)

func TestAWaitingMessageCanBeReplacedAndCanceled(t *testing.T) {
	ctx, client := connect(t)
	queue, id, delay := client.Queue("reminders"), coracle.DedupID("ann"), coracle.Delay(time.Hour)
	must(queue.Send(ctx, coracle.Text("first"), id, delay))
	for _, header := range []string{"lower", "Upper"} {
		sent := must(queue.Send(ctx, coracle.Text("next"), id, delay, coracle.Replace(), coracle.Header(header, "x")))
		equal(t, sent.Duplicate, false)
	}
	last := coracle.Message{Value: coracle.Text("last"), Options: []coracle.Option{id, delay}}
	must(queue.SendAll(ctx, []coracle.Message{last}, coracle.Replace()))
	for message, err := range queue.Messages(ctx) {
		equal(t, must(message, err).Value.String(), "last")
	}
	equal(t, must(queue.Cancel(ctx, "ann")), true)
	equal(t, must(queue.Cancel(ctx, "ann")), false)
}

func TestAResentItemDoesNotEnterTheNextGeneration(t *testing.T) {
	ctx, client := connect(t)
	queue := client.Queue(time.Now().Format("resent-150405.000000"))
	barrier := api.QueueBarrierRequest{Size: new(int64(1)), Delivery: api.QueueDeliveryBatch}
	expect(t, queue.Configure(ctx, api.QueueConfigRequest{Kind: api.QueueKindBarrier, Barrier: &barrier}))
	first := coracle.Generation(must(queue.Get(ctx)).Filling.Generation)
	for i, header := range []string{"first", "lower", "Upper"} {
		sent := must(queue.Send(ctx, coracle.Text("x"), coracle.ItemID("a"), first, coracle.Header(header, "x")))
		equal(t, sent.Duplicate, i > 0)
	}
	late := []coracle.Message{{Options: []coracle.Option{coracle.ItemID("b")}}}
	expect(t, errorOf(queue.SendAll(ctx, late, first)), coracle.ErrGenerationMismatch)
}

func TestCancelMessagesReportsWhatMayStillRun(t *testing.T) {
	ctx, client := connect(t)
	queue := client.Queue("remaining")
	must(queue.Send(ctx, coracle.Text("call Ann"), coracle.DedupID("ann")))
	must(queue.Send(ctx, coracle.Text("call Bob"), coracle.DedupID("bob")))
	var listed string
	for message, err := range queue.Messages(ctx, coracle.DedupID("bob")) {
		expect(t, err)
		listed += message.DedupID
	}
	equal(t, listed, "bob")

	must(client.API().QueuesReceive(ctx, "remaining", nil))
	equal(t, *must(queue.CancelMessages(ctx, "ann")).Remaining, 1)
	equal(t, *must(queue.CancelMessages(ctx, "bob")).Remaining, 0)
}

func TestEachMessageOfABatchOrTransactionHasItsOwnTrace(t *testing.T) {
	ctx, client := connect(t)
	traces := []string{
		"00-00000000000000000000000000000001-0000000000000001-01",
		"00-00000000000000000000000000000002-0000000000000002-01",
	}
	value := coracle.Text("row")
	must(client.Queue("traced").SendAll(ctx, []coracle.Message{{Value: value, Options: []coracle.Option{coracle.Header("traceparent", traces[0])}}}))
	must(client.Txn().Send("traced", value, coracle.Header("traceparent", traces[1])).Commit(ctx))

	stored := must(client.API().QueuesMessagesList(ctx, "traced", nil)).Items
	equal(t, len(stored), len(traces))
	for i, message := range stored {
		equal(t, message.Traceparent, traces[i])
	}
}
