// This example reads a message from a live stream, and again through a durable subscription.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/api"
)

func main() {
	client, err := coracle.FromEnv()
	if err != nil {
		log.Fatal(err)
	}
	err = run(context.Background(), client)
	client.Close()
	if err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, client *coracle.Client) error {
	invoices := client.Topic("orders.paid").Subscription("invoices")
	if err := invoices.Configure(ctx, api.SubscriptionConfig{}); err != nil {
		return err
	}
	// docs:begin
	if _, err := client.Topic("orders.paid").Publish(ctx, coracle.Text("4711")); err != nil {
		return err
	}
	// The stream resumes after any outage. If retention overtakes it, it reports an UpdateGap.
	for update, err := range client.Topic("orders.*").Subscribe(ctx, coracle.FromLast()) {
		if err != nil {
			return err
		}
		if len(update.Messages) > 0 {
			return invoice(ctx, invoices, update.Messages[0].Value)
		}
	}
	// docs:end
	return errors.New("the stream ended without an error")
}

// invoice checks that the subscription delivers the order that the stream did.
func invoice(ctx context.Context, invoices *coracle.Subscription, streamed coracle.Value) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var order string
	err := invoices.Work(ctx, func(_ context.Context, delivery *coracle.Delivery) error {
		order = delivery.Value.String()
		stop()
		return nil
	})
	if err != nil || order != "4711" || streamed.String() != order {
		return fmt.Errorf("the stream has %q and the subscription %q: %v", streamed, order, err)
	}
	fmt.Println("invoice for", order)
	return nil
}
