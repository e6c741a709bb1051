// Jobs compares Coracle's queues with RabbitMQ's quorum queues and NATS JetStream, each through its own Go client.
// Start it with the script "run". docs/internals/benchmarking.md describes the method.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"
)

type options struct {
	services, scenarios []string
	rounds              int
	duration, warmup    time.Duration
	size                int
	senders, clients    int
	batches, batchSize  int
	workers             int
	rate                int
	waiting             int
	profiles, record    string
}

func main() {
	log.SetFlags(log.Ltime)
	o, err := parseOptions()
	if err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	results, err := compare(ctx, o)
	if err != nil {
		log.Fatalf("error: the run is invalid: %v", err)
	}
	results.print(os.Stdout, o)

	if o.record != "" {
		if err := results.appendTo(o.record, o); err != nil {
			log.Fatalf("error: the rounds were not recorded: %v", err)
		}
	}
}

func parseOptions() (*options, error) {
	o := &options{}
	listFlag(&o.services, "services", "coracle,rabbitmq,nats")
	listFlag(&o.scenarios, "scenarios", "single,rejections,batch,stream,subscription,forwarding,latency,memory")
	flag.IntVar(&o.rounds, "rounds", 3, "number of rounds of each scenario except memory")
	flag.DurationVar(&o.duration, "duration", 2*time.Second, "time for which a service is sent jobs in one round")
	flag.DurationVar(&o.warmup, "warmup", 500*time.Millisecond, "duration of an unmeasured first round")
	flag.IntVar(&o.senders, "senders", 64, "number of jobs in flight in the scenarios without batches")
	flag.IntVar(&o.size, "size", 256, "number of bytes in a job")
	flag.IntVar(&o.clients, "clients", 1, "number of clients that share the senders, and likewise the workers")
	flag.IntVar(&o.batches, "batches", 4, "number of batches in flight")
	flag.IntVar(&o.batchSize, "batch-size", 100, "number of jobs in a batch")
	flag.IntVar(&o.workers, "workers", 1, "number of workers that share the deliveries in flight")
	flag.IntVar(&o.rate, "rate", 500, "jobs per second in the scenario latency")
	flag.IntVar(&o.waiting, "waiting", 150_000, "number of messages in the scenario memory")
	flag.StringVar(&o.profiles, "profiles", "", "`directory` for a CPU profile of the client in each round")
	flag.StringVar(&o.record, "record", "", "`file` to which each round is appended as a line of JSON")
	flag.Parse()

	switch {
	case flag.NArg() > 0:
		return nil, fmt.Errorf("unexpected argument %q: see --help", flag.Arg(0))
	case min(o.rounds, o.senders, o.clients, o.batches, o.batchSize, o.workers, o.rate) < 1 || min(o.duration, o.warmup) <= 0:
		return nil, errors.New("counts and durations must be positive")
	case o.size < idBytes || o.size > 1<<20:
		return nil, fmt.Errorf("--size must be from %d bytes to 1 MiB", idBytes)
	case o.senders%o.workers != 0 || o.batches*o.batchSize%o.workers != 0:
		return nil, errors.New("--workers must divide both --senders and --batches times --batch-size")
	case o.waiting < 3*o.batchSize:
		return nil, errors.New("--waiting must be at least three times --batch-size")
	}
	return o, nil
}

// listFlag defines a flag that selects among comma-separated choices. The default is all of them.
func listFlag(selected *[]string, name, choices string) {
	*selected = strings.Split(choices, ",")
	flag.Func(name, fmt.Sprintf("`list` of %s (default %s)", name, choices), func(value string) error {
		*selected = nil
		for item := range strings.SplitSeq(value, ",") {
			if !slices.Contains(strings.Split(choices, ","), item) || slices.Contains(*selected, item) {
				return fmt.Errorf("%q is repeated or not one of %s", item, choices)
			}
			*selected = append(*selected, item)
		}
		return nil
	})
}
