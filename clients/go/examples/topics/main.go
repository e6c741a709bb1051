// This example forwards a topic into a queue for a worker, and reads it as a live stream.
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
	untilShutdown, shutDown := context.WithCancel(ctx)
	defer shutDown()
	var invoiced string
	invoice := func(_ context.Context, job *coracle.Job) error {
		invoiced = job.Topic + " " + job.Value.String()
		shutDown()
		return nil
	}

	// docs:begin
	// The queue gets every order, also while no worker runs. Declare keeps all other settings.
	forwarding := api.SubscriptionConfig{ForwardTo: new("invoices")}
	if err := client.Topic("orders.*").Subscription("invoices").Declare(ctx, forwarding); err != nil {
		return err
	}
	if _, err := client.Topic("orders.paid").Publish(ctx, coracle.Text("4711")); err != nil {
		return err
	}
	if err := client.Queue("invoices").Work(untilShutdown, invoice); err != nil { // Each job has its Topic.
		return err
	}

	// A stream stores nothing, and resumes after any outage. If retention overtakes it, it reports an UpdateGap.
	for update, err := range client.Topic("orders.*").Subscribe(ctx, coracle.FromLast()) {
		if err != nil {
			return err
		}
		if len(update.Messages) > 0 {
			return compare(invoiced, update.Messages[0].Value.String())
		}
	}
	// docs:end
	return errors.New("the stream ended without an error")
}

// compare checks that the worker and the stream got the same order.
func compare(invoiced, streamed string) error {
	if invoiced != "orders.paid 4711" || streamed != "4711" {
		return fmt.Errorf("the worker has %q and the stream %q", invoiced, streamed)
	}
	fmt.Println("invoice for", invoiced)
	return nil
}
