// This example takes three of four GPUs, and shows that two more are not available.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	coracle "coracle.invalid/client"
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
	// docs:begin
	// The first client creates the semaphore. All clients must pass the same capacity.
	return client.Semaphore("gpu").Run(ctx, func(ctx context.Context, _ coracle.Fence) error {
		return train(ctx, client) // ctx is canceled if the permits are lost
	}, coracle.Capacity(4), coracle.Permits(3), coracle.Wait(time.Minute))
	// docs:end
}

func train(ctx context.Context, client *coracle.Client) error {
	_, err := client.Semaphore("gpu").Acquire(ctx, coracle.Permits(2), coracle.Wait(0))
	if !errors.Is(err, coracle.ErrNotAcquired) {
		return fmt.Errorf("five of four permits were granted, or the call failed: %v", err)
	}
	fmt.Println("training on three GPUs")
	return nil
}
