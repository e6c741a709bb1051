package coracle

import (
	"context"
	"slices"
	"time"

	"coracle.invalid/client/internal/wire"
)

const (
	// hedgeDelay is how long a renewal waits before it is also sent elsewhere, while the cluster responds quickly.
	hedgeDelay = time.Second
	// renewalTimeout limits a renewal with all its hedges, whose growing pauses would delay other renewals.
	renewalTimeout = 15 * time.Second
)

// hedger sends one renewal at a time, and remembers how slow the cluster is.
type hedger struct {
	transport *transport
	// lastResponse is how long the last successful request took.
	lastResponse time.Duration
}

// hedgeResult is the end of one request of a renewal.
type hedgeResult struct {
	route    *route
	took     time.Duration
	response *response
	failed   *failure
}

// send renews something whose shortest TTL is ttl. If the current node is slow, it also asks the following ones, and
// stays with the one that responds. It fails once no request is open.
func (h *hedger) send(ctx context.Context, request *wire.Request, ttl time.Duration) (*response, error) {
	t := h.transport
	deadline := time.Now().Add(min(max(ttl, attemptTimeout), renewalTimeout))
	attempts, cancel := context.WithCancel(ctx)
	results := make(chan hedgeResult)
	var tried []*route
	defer func() {
		cancel()
		for _, route := range tried {
			t.routes.discard(route)
		}
	}()

	open := 0
	var lastSent time.Time
	start := func() {
		route := t.routes.nextForHedge(tried)
		tried = append(tried, route)
		open++
		sent := time.Now()
		lastSent = sent
		go func() {
			response, failed := t.exchange(attempts, route, request, "", time.Until(deadline), time.Time{})
			select {
			case results <- hedgeResult{route, time.Since(sent), response, failed}:
			case <-attempts.Done():
			}
		}()
	}

	for start(); ; {
		var hedge <-chan time.Time
		if at := lastSent.Add(h.delay(ttl, open)); at.Before(deadline) {
			hedge = time.After(time.Until(at))
		}

		select {
		case <-ctx.Done():
			return nil, interrupted(ctx, request)
		case <-hedge:
			start()
		case r := <-results:
			if r.failed == nil {
				h.lastResponse = r.took
				t.lastResponse.Store(int64(r.took))
				t.routes.replace(tried[0], r.route)
				return r.response, nil
			}
			if r.failed.leavesNode {
				t.routes.failOver(r.route)
			}
			if open--; open == 0 || r.failed.isVerdict() {
				return nil, r.failed.err
			}
		}
	}
}

// delay returns the pause before the next hedge. Hedging sooner than a slow cluster responds would only add to its load.
func (h *hedger) delay(ttl time.Duration, open int) time.Duration {
	delay := max(min(hedgeDelay, ttl/12), min(2*h.lastResponse, ttl/2))
	if h.transport.routes.balancer.needsProof() {
		// A member is silent, and a proxy may choose it for any request.
		return delay
	}
	return delay << (open - 1)
}

// nextForHedge returns the current route unless it has been tried, and otherwise a new one to the following endpoint.
func (r *routes) nextForHedge(tried []*route) *route {
	if current := r.current(); !slices.Contains(tried, current) {
		return current
	}
	trial := r.following(tried[len(tried)-1])
	trial.isTrial.Store(true)
	return trial
}
