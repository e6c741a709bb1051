// This example reserves a block of IDs, and refuses to sell more seats than there are.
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
	ids, err := client.Counter("order-ids").Add(ctx, 100)
	if err != nil {
		return err
	}
	fmt.Println("reserved the IDs from", ids.Previous+1, "to", ids.Value)

	// At most 40 seats are sold, even with many concurrent sellers.
	_, err = client.Counter("seats-sold").Add(ctx, 41, coracle.Max(40))
	soldOut := errors.Is(err, coracle.ErrOutOfRange)
	// docs:end
	if !soldOut || ids.Value-ids.Previous != 100 {
		return fmt.Errorf("the IDs are %+v, and the sale returned: %v", ids, err)
	}
	return nil
}
