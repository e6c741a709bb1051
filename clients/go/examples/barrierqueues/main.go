// This example sums ten squares once the last of them has arrived.
package main

import (
	"context"
	"fmt"
	"log"
	"strconv"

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
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	sum := 0
	reduce := func(parts []api.QueueMessage) error {
		defer stop()
		for _, part := range parts {
			square, err := strconv.Atoi(part.Value.String())
			if err != nil {
				return coracle.Permanent(err)
			}
			sum += square
		}
		return nil
	}
	// docs:begin
	squares := client.Queue("squares")
	ten := api.QueueBarrierRequest{Size: new(int64(10)), Delivery: api.QueueDeliveryBatch}
	if err := squares.Configure(ctx, api.QueueConfigRequest{Kind: api.QueueKindBarrier, Barrier: &ten}); err != nil {
		return err
	}
	state, err := squares.Get(ctx)
	for n := 1; n <= 10 && err == nil; n++ { // usually on ten machines
		// With its ID and generation, an item is safe to resend.
		generation := coracle.Generation(state.Filling.Generation)
		_, err = squares.Send(ctx, coracle.Text(strconv.Itoa(n*n)), coracle.ItemID(strconv.Itoa(n)), generation)
	}
	if err != nil {
		return err
	}
	err = squares.Work(ctx, func(_ context.Context, batch *coracle.Job) error {
		return reduce(batch.Items) // called once, with all ten items
	})
	// docs:end
	if err != nil || sum != 385 {
		return fmt.Errorf("the sum is %d: %v", sum, err)
	}
	fmt.Println("the sum is", sum)
	return nil
}
