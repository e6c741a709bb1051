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
	// hedgeCheck is how often an open renewal checks whether a hedge is due, because the items that wait for it can change.
	hedgeCheck = 50 * time.Millisecond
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
// stays with the one that responds. It fails once no request is open. validity returns the least validity that anything
// which waits for this renewal has left.
func (h *hedger) send(
	ctx context.Context, request *wire.Request, ttl time.Duration, validity func() time.Duration,
) (*response, error) {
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

	checks := time.Tick(hedgeCheck)
	for start(); ; {
		select {
		case <-ctx.Done():
			return nil, interrupted(ctx, request)
		case now := <-checks:
			if now.Before(deadline) && now.Sub(lastSent) >= h.delay(ttl, open, validity()) {
				start()
			}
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

// delay returns the pause before the next hedge. Hedging sooner than a slow cluster responds would only add to its load,
// unless the validity is running out.
func (h *hedger) delay(ttl time.Duration, open int, validity time.Duration) time.Duration {
	usual := min(hedgeDelay, ttl/12)
	delay := max(usual, 2*h.lastResponse)
	// While a member is silent, a proxy may choose it for any request.
	if !h.transport.routes.balancer.needsProof() {
		delay <<= min(open-1, 8)
	}
	if validity > 0 {
		return max(usual, min(delay, validity))
	}
	return delay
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
