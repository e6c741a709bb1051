// This example joins a group and receives its share of 16 slots.
package main

import (
	"context"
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
	member, err := client.Group("workers").Join(ctx, "w1", coracle.Text("10.0.0.7"))
	if err != nil {
		return err
	}
	defer member.Leave(ctx)
	for slots, err := range member.Slots(ctx, 16) { // again whenever a member joins or leaves
		if err != nil || !takeOver(slots) {
			return err
		}
	}
	// docs:end
	return nil
}

// takeOver would start and stop the work for each slot. It returns whether to keep following the assignment.
func takeOver(slots []int64) bool {
	if len(slots) != 16 {
		log.Fatalf("the only member has the slots %v", slots)
	}
	fmt.Println("my slots are", slots)
	return false
}
