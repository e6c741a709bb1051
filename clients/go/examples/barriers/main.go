// This example keeps two workers in step with a barrier, and waits for them with a latch.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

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
	if err := client.Barrier("step").Create(ctx, api.NewBarrier{Kind: api.BarrierKindCyclic, Parties: new(int64(2))}); err != nil {
		return err
	}
	if err := client.Latch("done").Create(ctx, api.LatchConfig{Members: []string{"w1", "w2"}}); err != nil {
		return err
	}
	results := make(chan error)
	go func() { results <- work(ctx, client, "w1") }()
	go func() { results <- work(ctx, client, "w2") }()
	if err := errors.Join(<-results, <-results); err != nil {
		return err
	}
	return client.Latch("done").Wait(ctx, coracle.Wait(0))
}

func work(ctx context.Context, client *coracle.Client, me string) error {
	// docs:begin
	for step := range 3 {
		fmt.Println(me, "has finished step", step)
		// If another worker crashes or gives up, this fails with ErrBarrierBroken.
		if _, err := client.Barrier("step").Enter(ctx, me, coracle.Wait(time.Minute)); err != nil {
			return err
		}
	}
	_, err := client.Latch("done").CountDown(ctx, me)
	// docs:end
	return err
}
