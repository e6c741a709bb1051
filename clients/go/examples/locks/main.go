// This example deploys under a lock, and fences its write.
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
	// If the lock is lost, ctx is canceled and the fenced write is rejected.
	err := client.Lock("deploy").Run(ctx, func(ctx context.Context, fence coracle.Fence) error {
		_, err := client.KV().Put(ctx, "deployed", coracle.Text("1.4.2"), fence)
		return err
	}, coracle.Wait(time.Minute))
	// docs:end
	if err != nil {
		return err
	}
	if _, err := client.Lock("deploy").Get(ctx); !errors.Is(err, coracle.ErrLockNotFound) {
		return fmt.Errorf("the lock was not released: %v", err)
	}
	fmt.Println("deployed")
	return nil
}
