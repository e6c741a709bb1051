// This example rejects logins above a limit, and paces outgoing mail.
package main

import (
	"context"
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
	taken, err := client.Rate("logins-ann", "5/1h").Take(ctx)
	if err != nil {
		return err
	}
	if !taken.Allowed {
		fmt.Println("try again in", taken.RetryAfter)
	}

	mail := client.Rate("mail", "20/1s", coracle.Burst(1))
	for _, to := range []string{"ann", "bob", "cy"} {
		// Take waits for its turn among all clients.
		turn, err := mail.Take(ctx, coracle.Wait(5*time.Second))
		if err != nil {
			return err
		}
		if turn.Allowed {
			fmt.Println("sending to", to)
		}
	}
	// docs:end
	if !taken.Allowed || taken.Remaining != 4 {
		return fmt.Errorf("the first login returned %+v", taken)
	}
	return nil
}
