package coracle

import (
	"context"
	"errors"
	"time"

	"coracle.invalid/client/internal/clock"
	"coracle.invalid/client/internal/wire"
)

const (
	// overdueInterval is how often a long wait is checked.
	overdueInterval = 20 * time.Second
	// waitLimitLifetime makes the client forget a limit that was really a restart of a node or proxy.
	waitLimitLifetime = time.Hour
)

var errOverdue = errors.New("the response is overdue")

// untilOverdue returns a child of ctx that ends once the request's response should have come. Probes cannot find a
// single dead connection, or a frozen node behind a load balancer.
func untilOverdue(ctx context.Context, request *wire.Request) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		for clock.Sleep(ctx, clock.Now().Add(overdueInterval), nil) {
			// The response to a message that has just arrived is still on its way.
			if request.IsOverdue(ctx) && sleep(ctx, time.Second) {
				cancel(errOverdue)
			}
		}
	}()
	return ctx, func() { cancel(nil) }
}

// waitLimit is the longest wait that the proxies in front of the cluster allow.
type waitLimit struct {
	wait    time.Duration
	expires clock.Instant
}

// learnWaitLimit shortens later long waits if something between the client and the node has ended this one.
func (t *transport) learnWaitLimit(failed *failure, lasted time.Duration) {
	if _, isCutOff := failed.err.(*UnreachableError); isCutOff && failed.leavesNode && !failed.isTimeout {
		t.waitLimit.Store(&waitLimit{lasted * 3 / 4, clock.Now().Add(waitLimitLifetime)})
	}
}

// retriedWait gives each retry of a waiting request only the time that is left, so that a failover does not restart it.
type retriedWait struct {
	end     time.Time
	current *wire.Request
	isRetry bool
	// undecided are the attempts that the cluster may have recorded under the call's idempotency key.
	undecided []*wire.Request
	// isFixed is set once an older server has rejected the key because the wait differs.
	isFixed bool
}

func newRetriedWait(request *wire.Request) retriedWait {
	return retriedWait{end: time.Now().Add(request.Wait), current: request}
}

// shorten applies a limit, which may be nil, to a wait that may end early.
func (w *retriedWait) shorten(limit *waitLimit) {
	if limit == nil || limit.expires.Remaining() <= 0 || w.current.IsOverdue == nil || w.isFixed {
		return
	}
	if time.Until(w.end) > limit.wait {
		w.end, w.current = time.Now().Add(limit.wait), w.current.WithWait(limit.wait)
	}
}

// next returns the request for the next attempt.
func (w *retriedWait) next() *wire.Request {
	if w.isRetry && !w.isFixed && w.current.Wait > 0 {
		// A request without a wait has a different meaning: it does not keep its position in the wait queue.
		w.current = w.current.WithWait(max(time.Until(w.end), time.Millisecond))
	}
	w.isRetry = true
	return w.current
}

// fallBack records a failed attempt, and reports whether to repeat an earlier one exactly instead.
func (w *retriedWait) fallBack(failed *failure) bool {
	if isAny(failed.err, ErrIdempotencyKeyReused) && len(w.undecided) > 0 {
		w.current, w.undecided, w.isFixed = w.undecided[0], w.undecided[1:], true
		return true
	}
	if !w.isFixed && w.current.Wait > 0 && failed.err.Effect() == EffectUnknown {
		w.undecided = append(w.undecided, w.current)
	}
	return false
}
