package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"runtime/pprof"
	"slices"
)

func (o *options) scenario(name string) scenario {
	s := scenario{name: name, size: o.size, senders: o.senders, clients: o.clients, batchSize: 1, workers: o.workers}
	switch name {
	case "batch", "memory":
		s.senders = o.batches
		s.batchSize = o.batchSize
	case "stream":
		s.workers = 1
	case "latency":
		s.rate = o.rate
	}
	return s
}

func compare(ctx context.Context, o *options) (*results, error) {
	r := newResults()
	timed := slices.DeleteFunc(slices.Clone(o.scenarios), func(name string) bool { return name == "memory" })
	if len(timed) > 0 {
		if err := r.addTimed(ctx, o, timed); err != nil {
			return nil, err
		}
	}
	if slices.Contains(o.scenarios, "memory") {
		for _, name := range o.services {
			if err := r.addMemory(ctx, o, name); err != nil {
				return nil, err
			}
		}
	}
	return r, nil
}

func (r *results) addTimed(ctx context.Context, o *options, scenarios []string) error {
	var clusters []*cluster
	for _, name := range o.services {
		c, err := startCluster(ctx, name)
		if err != nil {
			return err
		}
		defer c.stop()
		clusters = append(clusters, c)
		r.versions[name] = c.version()
	}
	for _, name := range scenarios {
		if err := r.addRounds(ctx, o, o.scenario(name), clusters); err != nil {
			return err
		}
	}
	return nil
}

// addRounds loads one service at a time. Each round starts with the next one.
func (r *results) addRounds(ctx context.Context, o *options, s scenario, clusters []*cluster) error {
	clusters = slices.DeleteFunc(slices.Clone(clusters), func(c *cluster) bool { return !s.includes(c.name) })
	clients := map[*cluster][]queue{}
	for _, c := range clusters {
		for range s.clients {
			q, err := c.createQueue(ctx, s)
			if err != nil {
				return c.failure(ctx, "creating a queue", err)
			}
			defer q.disconnect()
			clients[c] = append(clients[c], q)
		}
		if _, err := measureRound(ctx, c, clients[c], s, o.warmup); err != nil {
			return c.failure(ctx, "warmup", err)
		}
	}
	for number := range o.rounds {
		for turn := range clusters {
			c := clusters[(number+turn)%len(clusters)]
			label := fmt.Sprintf("%s-%s-%d", s.name, c.name, number+1)
			stopProfile, err := startProfile(o.profiles, label)
			if err != nil {
				return err
			}
			measured, err := measureRound(ctx, c, clients[c], s, o.duration)
			stopProfile()
			if err == nil && measured.jobsPerSecond < 0.9*float64(s.rate) {
				err = fmt.Errorf("the paced rate was not reached: lower --rate reached=%.0f", measured.jobsPerSecond)
			}
			if err != nil {
				return c.failure(ctx, s.name, err)
			}
			log.Printf("%s: %.0f jobs/s", label, measured.jobsPerSecond)
			key := series{scenario: s.name, service: c.name}
			r.rounds[key] = append(r.rounds[key], measured)
		}
	}
	return nil
}

// addMemory starts a new cluster, because one that has been under load would reuse memory that it has freed.
func (r *results) addMemory(ctx context.Context, o *options, name string) error {
	c, err := startCluster(ctx, name)
	if err != nil {
		return err
	}
	defer c.stop()
	r.versions[name] = c.version()
	if r.bytesPerMessage[name], err = measureMemory(ctx, c, o.scenario("memory"), o.waiting); err != nil {
		return c.failure(ctx, "memory", err)
	}
	return nil
}

// startProfile does nothing if directory is empty.
func startProfile(directory, label string) (stop func(), _ error) {
	if directory == "" {
		return func() {}, nil
	}
	if err := os.MkdirAll(directory, 0o777); err != nil {
		return nil, err
	}
	file, err := os.Create(filepath.Join(directory, label+".pprof"))
	if err != nil {
		return nil, err
	}
	return func() {
		pprof.StopCPUProfile()
		file.Close()
	}, pprof.StartCPUProfile(file)
}
