package coracle

import (
	"context"
	"net/http"
	"sync"
	"time"

	"coracle.invalid/client/internal/wire"
)

// localCopy is the lifecycle that a Mirror and a Resolver share: a goroutine keeps some data current.
type localCopy struct {
	running context.Context
	stop    context.CancelCauseFunc
	mu      sync.RWMutex
	changed chan struct{}
}

// start runs follow in the background, and waits for its first call of update.
func (l *localCopy) start(ctx context.Context, c *Client, what string, follow func(context.Context) error) error {
	l.running, l.stop = context.WithCancelCause(c.open)
	l.changed = make(chan struct{})
	loaded := l.changed

	c.tasks.start(func() {
		err := follow(l.running)
		if l.running.Err() == nil && loaded != l.Changed() {
			c.log.Warn("coracle: a local copy is no longer updated", "of", what, "error", err)
		}
		l.stop(err)
	})

	select {
	case <-loaded:
		return nil
	case <-l.running.Done():
		return l.Err()
	case <-ctx.Done():
		l.Close()
		return interrupted(ctx, "loading "+what)
	}
}

func (l *localCopy) update(change func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change()
	close(l.changed)
	l.changed = make(chan struct{})
}

// Changed returns a channel that is closed at the next change. Get it before you read, so that you miss none.
func (l *localCopy) Changed() <-chan struct{} {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.changed
}

// Done returns a channel that is closed when updates have stopped for good. An outage does not stop them, and neither
// does a 401 for credentials that can be replaced.
func (l *localCopy) Done() <-chan struct{} { return l.running.Done() }

// Err returns why updates have stopped, such as a revoked token, or nil. The last data remains readable.
func (l *localCopy) Err() error { return context.Cause(l.running) }

// Close stops the updates.
func (l *localCopy) Close() { l.stop(closed("the local copy is closed")) }

// longPoll calls handle with an object's state, and again whenever it changes, until handle returns false. The state is
// nil while the server reports the code missing. Once there has been a state, it outlasts any outage.
func longPoll[T any](ctx context.Context, c *Client, request *wire.Request, missing Code, handle func(*T) bool) error {
	var (
		delays    backoff
		after     int64
		source    cluster
		hasLoaded bool
		isFailing bool
		mustRead  = true
	)

	for {
		step := request.Clone()
		// A revision means nothing to another cluster.
		polling, stop := c.transport.routes.affinity.untilSwitch(ctx)
		if !mustRead && !c.transport.routes.affinity.hasLeft(source) {
			step.Param("after", after).Param("wait", maxWaitStep)
		}

		response, err := c.send(polling, step)
		source, _ = c.transport.routes.affinity.current()
		stop()
		if context.Cause(polling) == errSwitched && ctx.Err() == nil {
			mustRead = true
			continue
		}

		var state *T
		if err == nil && response.status == http.StatusNotModified {
			after, delays = max(after, response.revision()), backoff{}
			continue
		} else if err == nil {
			state, err = decoded[T](response, nil)
		}

		problem, _ := err.(*ProblemError)
		switch {
		case err == nil:
			after, delays = response.revision(), backoff{}
		case problem != nil && problem.Code == missing:
			after = member[int64](problem, "revision")
		case hasLoaded && ctx.Err() == nil && (c.transport.copyOutlasts(err) || isAny(err, ErrCompacted, ErrEpochChanged)):
			if !isFailing {
				c.log.Warn("coracle: a local copy cannot be updated, and keeps trying", "of", request.Path, "error", err)
			}
			mustRead, isFailing = true, true
			sleep(ctx, delays.after(err))
			continue
		default:
			return err
		}

		hasLoaded, mustRead, isFailing = true, false, false
		if !handle(state) {
			return nil
		}
		if state == nil {
			// This bounds the rate of requests if the server reports a missing object without waiting.
			sleep(ctx, min(delays.next(), time.Second/2))
		}
	}
}
