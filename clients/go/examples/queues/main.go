// This example sends a message and runs a worker until it has been handled.
package main

import (
	"context"
	"fmt"
	"log"
	"sync/atomic"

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
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var delivered atomic.Value
	deliver := func(_ context.Context, text string) error {
		delivered.Store(text)
		stop()
		return nil
	}
	// docs:begin
	mail := client.Queue("mail")
	if _, err := mail.Send(ctx, coracle.Text("dear ann")); err != nil {
		return err
	}
	// Work runs until ctx is done. Returning nil acknowledges a job, and an error requeues it.
	err := mail.Work(ctx, func(ctx context.Context, job *coracle.Job) error {
		return deliver(ctx, job.Value.String())
	}, coracle.Concurrency(8))
	// docs:end
	if err != nil || delivered.Load() != "dear ann" {
		return fmt.Errorf("the worker delivered %v: %v", delivered.Load(), err)
	}
	fmt.Println("delivered:", delivered.Load())
	return nil
}
