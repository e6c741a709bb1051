// This example schedules a nightly report, triggers it, and works on the run.
package main

import (
	"context"
	"fmt"
	"log"
	"strings"
	"sync/atomic"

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
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var written atomic.Value
	writeReport := func(_ context.Context, runID string) error {
		written.Store(runID)
		stop()
		return nil
	}
	// docs:begin
	nightly := client.Schedule("nightly")
	// Every instance can do this.
	err := nightly.Configure(ctx, api.ScheduleConfigRequest{Cron: "12 3 * * *", Zone: "Europe/Berlin"})
	if err != nil {
		return err
	}
	if _, err := nightly.Trigger(ctx); err != nil { // Also run it now.
		return err
	}
	runs, err := nightly.Queue(ctx)
	if err != nil {
		return err
	}
	// One worker gets each run. A retry has the same ID.
	err = runs.Work(ctx, func(ctx context.Context, job *coracle.Job) error {
		return writeReport(ctx, job.Headers["schedule-run"])
	})
	// docs:end
	if runID, _ := written.Load().(string); err != nil || !strings.HasPrefix(runID, "nightly") {
		return fmt.Errorf("the worker got the run %q: %v", runID, err)
	}
	fmt.Println("wrote the report for", written.Load())
	return nil
}
