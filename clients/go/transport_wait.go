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
}

func newRetriedWait(request *wire.Request) retriedWait {
	return retriedWait{end: time.Now().Add(request.Wait), current: request}
}

// next returns the request for the next attempt.
func (w *retriedWait) next() *wire.Request {
	if w.isRetry && w.current.Wait > 0 {
		// A request without a wait has a different meaning: it does not keep its position in the wait queue.
		w.current = w.current.WithWait(max(time.Until(w.end), time.Millisecond))
	}
	w.isRetry = true
	return w.current
}
