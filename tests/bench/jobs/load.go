package main

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"golang.org/x/sync/errgroup"
)

// maxBacklog holds back senders that are faster than the workers, so that a round ends soon after its last send.
const (
	maxBacklog      = 5000
	maxBacklogBytes = 20 << 20
)

// retainedMessages is the retention of a topic, which must exceed the backlog.
const retainedMessages = 100_000

// scenario describes a load, which is the same for all services. Its name is also that of its queue.
type scenario struct {
	name      string
	size      int
	senders   int
	clients   int
	batchSize int
	workers   int
	// rate is in sends per second, and 0 is unlimited.
	rate int
}

// inFlight limits both the unconfirmed sends and the unacknowledged deliveries, in messages.
func (s scenario) inFlight() int { return s.senders * s.batchSize }

// usesTopic reports whether the messages are published, and not sent to a queue.
func (s scenario) usesTopic() bool {
	return s.name == "stream" || s.name == "subscription" || s.name == "forwarding"
}

// includes reports whether a service takes part. RabbitMQ's quorum queues keep no log of consumed messages.
func (s scenario) includes(service string) bool {
	if s.name == "rejections" {
		return service == "coracle"
	}
	return service != "rabbitmq" || !s.usesTopic()
}

// load is one round on one queue.
type load struct {
	scenario
	// queues has the same queue once for each client.
	queues []queue
	ledger *ledger
}

// sendFor sends jobs at the scenario's rate.
func (l *load) sendFor(ctx context.Context, duration time.Duration) error {
	if l.rate > 0 {
		return l.sendPaced(ctx, duration)
	}
	end := time.Now().Add(duration)
	backlog := min(maxBacklog, maxBacklogBytes/l.size) + 2*l.inFlight()
	return l.send(ctx, func(yield func(time.Time) bool) {
		for yield(time.Now()) && time.Now().Before(end) {
			for l.ledger.backlog() > backlog && time.Now().Before(end) && ctx.Err() == nil {
				time.Sleep(time.Millisecond)
			}
		}
	})
}

// sendPaced releases jobs on a schedule that no sender can delay. Latency thus includes the wait for a free sender.
func (l *load) sendPaced(ctx context.Context, duration time.Duration) error {
	count := max(int(duration.Seconds()*float64(l.rate)), 1)
	released := make(chan time.Time, count)
	go func() {
		defer close(released)
		start := time.Now()
		for i := 0; i < count && ctx.Err() == nil; i++ {
			time.Sleep(time.Until(start.Add(time.Duration(i) * time.Second / time.Duration(l.rate))))
			released <- time.Now()
		}
	}()
	return l.send(ctx, receiveAll(released))
}

// fill sends a number of batches.
func (l *load) fill(ctx context.Context, batches int) error {
	released := make(chan time.Time, batches)
	for range batches {
		released <- time.Now()
	}
	close(released)
	return l.send(ctx, receiveAll(released))
}

func receiveAll(times <-chan time.Time) iter.Seq[time.Time] {
	return func(yield func(time.Time) bool) {
		for at := range times {
			if !yield(at) {
				return
			}
		}
	}
}

// send lets each sender iterate over the schedule, and send one batch for each element.
func (l *load) send(ctx context.Context, schedule iter.Seq[time.Time]) error {
	group, ctx := errgroup.WithContext(ctx)
	for number := range l.senders {
		q := l.queues[number%len(l.queues)]
		group.Go(func() error {
			for at := range schedule {
				if err := q.send(ctx, l.ledger.issue(l.batchSize, at)); err != nil {
					return fmt.Errorf("a send failed: %w", err)
				}
			}
			return nil
		})
	}
	return group.Wait()
}

// workDuring runs the workers until produce has returned, and all jobs are handled and acknowledged.
func (l *load) workDuring(ctx context.Context, produce func(context.Context) error) error {
	group, ctx := errgroup.WithContext(ctx)
	working, stop := context.WithCancel(ctx)
	defer stop()
	for number := range l.workers {
		q := l.queues[number%len(l.queues)]
		group.Go(func() error { return q.work(working, l.inFlight()/l.workers, l.ledger.handle) })
	}
	group.Go(func() error {
		defer stop()
		if err := produce(ctx); err != nil {
			return err
		}
		for l.ledger.backlog() > 0 && ctx.Err() == nil {
			time.Sleep(10 * time.Millisecond)
		}
		return l.awaitLength(ctx, 0)
	})
	return errors.Join(group.Wait(), l.ledger.verify())
}

func (l *load) awaitLength(ctx context.Context, expected int) error {
	return eventually(ctx, func(ctx context.Context) error {
		length, err := l.queues[0].length(ctx)
		if err == nil && length != expected {
			return fmt.Errorf("the queue has the wrong length length=%d expected=%d", length, expected)
		}
		return err
	})
}

// untilStalled returns a context that is canceled if no job is sent or handled for stallTimeout.
func (l *load) untilStalled(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		for progress := 0; ; {
			select {
			case <-ctx.Done():
				return
			case <-time.After(stallTimeout):
			}
			issued, handled := l.ledger.counts()
			if issued+handled == progress {
				return
			}
			progress = issued + handled
		}
	}()
	return ctx, cancel
}
