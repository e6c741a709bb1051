package main

import (
	"context"
	"errors"
	"os"
	"time"
)

// round is one measurement of one service.
type round struct {
	jobsPerSecond float64
	// serverCPU and clientCPU are in microseconds per job.
	serverCPU, clientCPU float64
	// latencies is set only for a paced scenario.
	latencies []time.Duration
}

// measureRound starts and ends with an empty queue, so its figures include each job's send, delivery and ack.
func measureRound(ctx context.Context, c *cluster, clients []queue, s scenario, duration time.Duration) (round, error) {
	l := &load{scenario: s, queues: clients, ledger: newLedger(s.size)}
	ctx, cancel := l.untilStalled(ctx)
	defer cancel()
	var serverBefore, clientBefore usage
	var started time.Duration
	err := l.workDuring(ctx, func(ctx context.Context) (err error) {
		// The workers subscribe during this wait.
		if serverBefore, err = c.usageWhenIdle(); err != nil {
			return err
		}
		if clientBefore, err = processUsage(os.Getpid()); err != nil {
			return err
		}
		started = time.Since(l.ledger.started)
		return l.sendFor(ctx, duration)
	})
	client, clientErr := processUsage(os.Getpid())
	server, serverErr := c.usageWhenIdle()
	if err := errors.Join(err, clientErr, serverErr); err != nil {
		return round{}, err
	}
	jobs := float64(len(l.ledger.jobs))
	measured := round{
		jobsPerSecond: jobs / (l.ledger.lastHandled - started).Seconds(),
		serverCPU:     float64((server.cpu - serverBefore.cpu).Microseconds()) / jobs,
		clientCPU:     float64((client.cpu - clientBefore.cpu).Microseconds()) / jobs,
	}
	if s.rate > 0 {
		measured.latencies = l.ledger.latencies
	}
	return measured, nil
}

// measureMemory returns a node's mean growth in bytes per message, while a queue fills from a third of the messages to
// all of them. It then drains the queue to verify them.
func measureMemory(ctx context.Context, c *cluster, s scenario, messages int) (float64, error) {
	q, err := c.createQueue(ctx, s)
	if err != nil {
		return 0, err
	}
	defer q.disconnect()
	l := &load{scenario: s, queues: []queue{q}, ledger: newLedger(s.size)}
	ctx, cancel := l.untilStalled(ctx)
	defer cancel()
	third := messages / s.batchSize / 3
	var used [2]usage
	for i, batches := range []int{third, 2 * third} {
		if err := l.fill(ctx, batches); err != nil {
			return 0, err
		}
		if err := l.awaitLength(ctx, l.ledger.backlog()); err != nil {
			return 0, err
		}
		if used[i], err = c.usageWhenIdle(); err != nil {
			return 0, err
		}
	}
	growth := float64(used[1].residentBytes-used[0].residentBytes) / replicas
	return growth / float64(2*third*s.batchSize), l.workDuring(ctx, func(context.Context) error { return nil })
}
