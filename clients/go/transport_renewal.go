package coracle

import (
	"context"
	"math/bits"
	"slices"
	"time"

	"coracle.invalid/client/internal/wire"
)

// maxHedges limits how many slow renewals try other nodes at once, each on a new connection. A few are enough to find a
// node that responds. Without a limit, a client with many sessions would double the load on a node that is already slow.
const maxHedges = 16

// balancedAttempts is how often a renewal is sent to a single URL while a node is silent. A connection proves nothing
// through a proxy that chooses a node for each request.
const balancedAttempts = 4

// usualRenewals is how many connections the renewals share while the cluster keeps up.
const usualRenewals = 8

// awaitRenewalSlot keeps renewals that are due together from opening a connection each. After patience it admits the
// renewal anyway, because a claim matters more than a connection.
func (t *transport) awaitRenewalSlot(ctx context.Context, patience time.Duration) (release func()) {
	select {
	case t.usualRenewals <- struct{}{}:
		return func() { <-t.usualRenewals }
	case <-time.After(patience):
	case <-ctx.Done():
	}
	return func() {}
}

// renew renews a session or registration once it has its slots.
func (t *transport) renew(ctx context.Context, request *wire.Request, ttl time.Duration, deadline time.Time, isRetry bool) (*response, error) {
	left := min(ttl, time.Until(deadline))
	defer t.awaitRenewalSlot(ctx, left/12)()

	granted, release := t.peakSlots[bits.Len64(uint64(ttl/time.Second))].request(deadline)
	defer release()
	awaitSlot := func(late <-chan time.Time) {
		select {
		case <-granted:
		case <-late:
		case <-ctx.Done():
		}
	}

	// Slow responses to others must not use up a short TTL, so only a retry waits without a limit.
	var late <-chan time.Time
	if !isRetry {
		late = time.After(left / 3)
	}
	awaitSlot(late)
	return t.sendHedged(ctx, request, ttl, func() { awaitSlot(nil) })
}

// renewBatch renews deliveries. Batches are few, so they need no peak slot.
func (t *transport) renewBatch(ctx context.Context, request *wire.Request, ttl, left time.Duration) (*response, error) {
	defer t.awaitRenewalSlot(ctx, left/12)()
	return t.sendHedged(ctx, request, ttl, func() {})
}

// sendHedged sends a renewal of something with the given TTL. If the current node is slow or fails, it also asks the
// following ones, and stays with the one that responds. It calls beforeRetry whenever all attempts so far have failed.
func (t *transport) sendHedged(ctx context.Context, request *wire.Request, ttl time.Duration, beforeRetry func()) (*response, error) {
	type result struct {
		route    *route
		response *response
		failed   *failure
	}

	// A single URL may be a load balancer, where a new connection can reach another node.
	limit := max(len(t.routes.endpoints), 2)
	results := make(chan result, 2*limit)
	if t.routes.balancer.needsProof() {
		limit = balancedAttempts
	}

	attempts, cancel := context.WithCancel(ctx)
	first := t.routes.current()
	var tried []*route
	running, isHedging := 0, false
	start := func(route *route) {
		tried = append(tried, route)
		running++
		go func() {
			// Responses that take longer than half the TTL cannot keep anything alive.
			response, failed := t.exchange(attempts, route, request, "", min(attemptTimeout, max(ttl/2, time.Second)), time.Time{})
			results <- result{route, response, failed}
		}()
	}

	defer func() {
		cancel()
		for ; running > 0; running-- {
			<-results
		}
		for _, route := range tried {
			t.routes.discard(route)
		}
		if isHedging {
			<-t.hedges
		}
	}()

	start(first)
	hedge := time.NewTicker(max(ttl/12, 250*time.Millisecond))
	defer hedge.Stop()
	for {
		select {
		case <-hedge.C:
		case r := <-results:
			running--
			if r.failed == nil || !r.failed.leavesNode {
				if ctx.Err() == nil {
					t.routes.replace(first, r.route)
				}
				if r.failed != nil {
					return nil, r.failed.err
				}
				return r.response, nil
			}
			if running == 0 && len(tried) == limit {
				t.routes.failOver(first)
				return nil, r.failed.err
			}
			if running == 0 {
				beforeRetry()
			}
		}

		if len(tried) == limit {
			continue
		}
		if current := t.routes.current(); !slices.Contains(tried, current) {
			// Another call has failed over. Its connections are shared, and the other endpoints follow in turn.
			first, limit = current, max(limit, min(len(tried)+len(t.routes.endpoints), cap(results)))
			start(current)
			continue
		}

		if running > 0 && !isHedging {
			select {
			case t.hedges <- struct{}{}:
				isHedging = true
			default:
				continue
			}
		}

		trial := t.routes.following(tried[len(tried)-1])
		trial.isTrial.Store(true)
		start(trial)
	}
}
