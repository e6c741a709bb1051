package coracle_test

import (
	"context"
	"testing"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/api"
)

func TestDeclareKeepsOtherSettings(t *testing.T) {
	ctx, client := connect(t)
	subscription := client.Topic("declared").Subscription("billing")
	expect(t, subscription.Configure(ctx, api.SubscriptionConfig{Filter: "ann", ForwardTo: new("declared")}))
	expect(t, subscription.Declare(ctx, api.SubscriptionConfig{}))
	equal(t, must(subscription.Get(ctx)).Filter, "ann")
	equal(t, must(subscription.Get(ctx)).ForwardTo, "declared")

	expect(t, subscription.Declare(ctx, api.SubscriptionConfig{ForwardTo: new("")}))
	equal(t, must(subscription.Get(ctx)).ForwardTo, "")
	expect(t, subscription.ResetConfig(ctx, []string{"filter"}, api.SubscriptionConfig{}))
	equal(t, must(subscription.Get(ctx)).Filter, "")
}

func TestForwardedMessageArrivesOnlyInQueue(t *testing.T) {
	ctx, client := connect(t)
	subscription := client.Topic("forwarded.*").Subscription("billing")
	expect(t, subscription.Declare(ctx, api.SubscriptionConfig{ForwardTo: new("forwarded")}))
	must(client.Topic("forwarded.paid").Publish(ctx, coracle.Text("4711")))

	working, stop := context.WithCancel(ctx)
	defer stop()
	var received coracle.Job
	expect(t, client.Queue("forwarded").Work(working, func(_ context.Context, job *coracle.Job) error {
		received = *job
		stop()
		return nil
	}))
	equal(t, received.Topic, "forwarded.paid")
	equal(t, received.Seq, 1)

	err := subscription.Work(ctx, func(context.Context, *coracle.Delivery) error { return nil })
	expect(t, err, coracle.ErrSubscriptionForwards)
}
