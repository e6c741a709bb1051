package coracle

import (
	"time"

	"coracle.invalid/client/internal/wire"
)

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
