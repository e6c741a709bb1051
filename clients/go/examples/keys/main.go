// This example follows configuration with a mirror, which stays current and outlasts an outage.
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
	config, err := client.KV().Mirror(ctx, "config/web/")
	if err != nil {
		return err
	}
	defer config.Close()
	changed := config.Changed()
	if _, err := client.KV().Put(ctx, "config/web/color", coracle.Text("blue")); err != nil {
		return err
	}
	<-changed
	color, _ := config.Get("config/web/color") // reads the local copy

	// This key is deleted in a week, also if the cluster restarts meanwhile.
	_, err = client.KV().Put(ctx, "results/7", coracle.Text("done"), coracle.ExpiresIn(7*24*time.Hour))
	// docs:end
	if err != nil {
		return err
	}
	fmt.Println("the color is", color.Value)
	if color.Value.String() != "blue" {
		return errors.New("the mirror missed the write")
	}
	return nil
}
