// This example runs a job as the leader, and campaigns again if it loses the leadership.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"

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
	for {
		me := coracle.Text("10.0.0.7:80")
		err := client.Election("cron").Run(ctx, me, func(ctx context.Context, _ coracle.Fence) error {
			return lead(ctx, client) // ctx is canceled if the leadership is lost
		})
		if !errors.Is(err, coracle.ErrClaimLost) {
			return err
		}
	}
	// docs:end
}

func lead(ctx context.Context, client *coracle.Client) error {
	leader, err := client.Election("cron").Leader(ctx)
	if err != nil {
		return err
	}
	if leader == nil || leader.Value.String() != "10.0.0.7:80" {
		return fmt.Errorf("the leader is %+v", leader)
	}
	fmt.Println(leader.Value, "leads with token", leader.Token)
	return nil
}
