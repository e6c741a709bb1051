// This example sells an item: it changes the stock, writes the order and queues the shipment atomically.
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
	stock, err := client.KV().Put(ctx, "stock/7", coracle.Text("3"))
	if err != nil {
		return err
	}
	if _, err := client.KV().Delete(ctx, "order/1"); err != nil {
		return err
	}
	// docs:begin
	sale, err := client.Txn().
		If(coracle.KeyRevision("stock/7", api.ComparisonEqual, stock.Revision)).
		If(coracle.KeyAbsent("order/1")).
		Put("stock/7", coracle.Text("2")).
		Put("order/1", coracle.Text("paid")).
		Send("ship", coracle.Text("order/1")).
		Commit(ctx)
	if err != nil {
		return err
	}
	fmt.Println("sold:", sale.Succeeded)
	// docs:end
	if !sale.Succeeded {
		return errors.New("the sale did not succeed")
	}
	return nil
}
