package coracletest_test

import (
	"context"
	"fmt"
	"log"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/coracletest"
)

func ExampleNew() {
	server, err := coracletest.New()
	if err != nil {
		log.Fatal(err)
	}
	defer server.Close()

	err = server.Client.Lock("deploy").Run(context.Background(), func(ctx context.Context, fence coracle.Fence) error {
		put, err := server.Client.KV().Put(ctx, "deployed", coracle.Text("1.4.2"), fence)
		if err == nil {
			fmt.Println(put.Key, "has version", put.Version)
		}
		return err
	})
	fmt.Println(err)
	// Output:
	// deployed has version 1
	// <nil>
}
