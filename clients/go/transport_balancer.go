package coracle

import (
	"context"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"coracle.invalid/client/internal/wire"
)

const (
	// checkPeriod is how long connections are checked after the last sign of a silent node.
	checkPeriod = 30 * time.Second
	// checkPause is how long checks are skipped after they have proved too slow to tell the nodes apart.
	checkPause  = 10 * time.Second
	minPatience = 100 * time.Millisecond
	maxPatience = time.Second
	// More than maxChecks at once would delay each other, time out, and open ever more connections.
	maxChecks = 32
	// renewalProof is how long a lane's successful renewal replaces the check for the next one. Otherwise maxChecks would
	// limit a client to 32 renewals per round trip.
	renewalProof = time.Second
	// searchWidth is how many new connections may look for a node that responds, one per searchInterval.
	searchWidth    = 8
	searchInterval = 200 * time.Millisecond
	// A search within searchPause of another means that the URL is slow or down as a whole.
	searchPause = 10 * time.Second
)

// balancer keeps a client with a single URL away from a silent node behind it.
//
// The client cannot tell which node has an unanswered request. So when a member falls silent, it repeats all open
// attempts. For a while, it then sends requests only on connections that have just responded to a probe.
type balancer struct {
	mu sync.Mutex
	// usable is shared by all routes since restarted.
	usable      context.Context
	abandon     context.CancelCauseFunc
	restarted   time.Time
	checksUntil time.Time
	paused      time.Time
	searched    time.Time
	// patience is how long a check may take.
	patience time.Duration
	// succeeded is when a check or a renewal last succeeded on a lane.
	succeeded time.Time
}

// lane is a pool that one attempt uses at a time, so that its request gets the connection that its probe has left idle.
type lane struct {
	pool    *http.Transport
	address int64
	route   *route
	// renewed is when its last request succeeded, if that was a renewal.
	renewed time.Time
}

func (l *lane) hasJustRenewed() bool { return time.Since(l.renewed) < renewalProof }

func (b *balancer) verdict() (context.Context, context.CancelCauseFunc) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.usable == nil {
		b.usable, b.abandon = context.WithCancelCause(context.Background())
	}
	return b.usable, b.abandon
}

// checks reports whether connections must be checked, and how long that may take.
func (b *balancer) checks() (patience time.Duration, isChecking bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.patience, time.Now().Before(b.checksUntil) && time.Since(b.paused) >= checkPause
}

func (b *balancer) isChecking() bool {
	_, isChecking := b.checks()
	return isChecking
}

// notePassed lowers the patience only gradually, because a busy node responds to some checks at once.
func (b *balancer) notePassed(took time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.patience = min(max(3*took, b.patience*9/10, minPatience), maxPatience)
	b.succeeded = time.Now()
}

func (b *balancer) noteRenewed(used *lane) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.succeeded = time.Now()
	used.renewed = b.succeeded
}

// noteTimeout returns the limit for an attempt's next check. Unless something has succeeded on a lane since the attempt
// began, the whole URL may be slow, which all attempts learn together.
func (b *balancer) noteTimeout(limit time.Duration, began time.Time, isLast bool) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.succeeded.Before(began) {
		b.patience = min(b.patience*4/3, maxPatience)
		if isLast {
			b.paused = time.Now()
		}
	}
	return max(limit*4/3, b.patience)
}

// startSearch returns how many connections a search for a node that responds may open.
func (b *balancer) startSearch() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	previous := b.searched
	b.searched = time.Now()
	if time.Since(previous) < searchPause {
		return 1
	}
	return searchWidth
}

// restart starts or prolongs the checks. It returns a function that ends all open attempts, or nil if they were checked
// after the silence began.
func (b *balancer) restart(since time.Time) context.CancelCauseFunc {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	isKnown := now.Before(b.checksUntil) && b.restarted.After(since)
	if !now.Before(b.checksUntil) {
		b.patience = minPatience
	}
	b.checksUntil = now.Add(checkPeriod)
	if isKnown {
		return nil
	}

	b.restarted = now
	b.paused = time.Time{}
	b.usable = nil
	return b.abandon
}

// noteReport acts on "Coracle-Silent: ID; ms=N". The response must be complete, because this can end its attempt.
func (t *transport) noteReport(header http.Header) {
	for parameter := range strings.SplitSeq(header.Get("Coracle-Silent"), ";") {
		if text, isAge := strings.CutPrefix(strings.TrimSpace(parameter), "ms="); isAge && t.routes.isSingleURL() {
			if age, err := strconv.ParseUint(text, 10, 32); err == nil {
				t.noteSilence(time.Now().Add(-time.Duration(age) * time.Millisecond))
			}
		}
	}
}

func (t *transport) noteSilence(since time.Time) {
	if abandon := t.routes.balancer.restart(since); abandon != nil {
		route := t.routes.active.Load()
		t.log.Warn("coracle: a node is silent, so all requests move to new connections", "url", route.base)
		route.closeLanes()
		t.routes.failOver(route)
		abandon(errNodeSilent)
	}
}

// laneFor returns a checked lane once the request has a slot, or nil if the request is to be sent unchecked.
func (t *transport) laneFor(ctx context.Context, request *wire.Request) *lane {
	if !t.routes.balancer.isChecking() {
		return nil
	}
	slots := t.callChecks
	if isRenewal(request) {
		slots = t.renewalChecks
	}

	select {
	case slots <- struct{}{}:
		defer func() { <-slots }()
		route := t.routes.active.Load()
		if isRenewal(request) {
			if lane := route.takeRenewedLane(); lane != nil {
				return lane
			}
		}
		return t.checkedLane(ctx, route, request.Wait > 0 || request.IsStream)
	case <-ctx.Done():
		return nil
	}
}

func isRenewal(request *wire.Request) bool { return strings.HasSuffix(request.Path, "/renew") }

// checkedLane returns a lane that has just responded, or nil if a probe fails or all are too slow. No probe is too slow
// for a wait or stream, which would stay at a silent node for its whole length.
func (t *transport) checkedLane(ctx context.Context, route *route, isWait bool) *lane {
	balancer := &t.routes.balancer
	patience, isChecking := balancer.checks()
	if !isChecking {
		return nil
	}

	began := time.Now()
	for lane := route.takeLane(); lane != nil; lane = route.newLane(lane.address + 1) {
		started := time.Now()
		limited, cancel := context.WithTimeout(ctx, patience)
		head := t.probePool(limited, route, lane.pool)
		cancel()
		if head != nil {
			balancer.notePassed(time.Since(started))
			route.address.Store(lane.address)
			return lane
		}

		lane.pool.CloseIdleConnections()
		if ctx.Err() != nil || time.Since(started) < patience {
			break
		}
		isLast := patience > maxPatience && !isWait
		patience = balancer.noteTimeout(patience, began, isLast)
		if isLast || !balancer.isChecking() {
			break
		}
	}
	return nil
}

// newLane returns nil if the TLS files cannot be loaded.
func (r *route) newLane(address int64) *lane {
	pool, err := r.newPool(func() int64 { return address })
	if err != nil {
		return nil
	}
	return &lane{pool: pool, address: address, route: r}
}

// takeLane returns a lane to check. It leaves those that have just renewed to the next renewals.
func (r *route) takeLane() *lane {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i, idle := range slices.Backward(r.lanes) {
		if !idle.hasJustRenewed() {
			return r.removeLane(i)
		}
	}
	return r.newLane(r.address.Load())
}

// takeRenewedLane returns a lane on which a renewal has just succeeded, or nil.
func (r *route) takeRenewedLane() *lane {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i, idle := range slices.Backward(r.lanes) {
		if idle.hasJustRenewed() {
			return r.removeLane(i)
		}
	}
	return nil
}

// takeRenewedLanes returns all lanes on which a renewal has just succeeded.
func (r *route) takeRenewedLanes() (renewed []*lane) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var others []*lane
	for _, idle := range r.lanes {
		if idle.hasJustRenewed() {
			renewed = append(renewed, idle)
		} else {
			others = append(others, idle)
		}
	}
	r.lanes = others
	return renewed
}

// removeLane needs the route's mutex.
func (r *route) removeLane(index int) *lane {
	taken := r.lanes[index]
	r.lanes = slices.Delete(r.lanes, index, index+1)
	taken.renewed = time.Time{}
	return taken
}

// returnLane lets a lane that has just renewed outlast a failover. A failure elsewhere says nothing of it, and it is slow
// to replace.
func (r *routes) returnLane(idle *lane) {
	if idle.hasJustRenewed() {
		idle.route = r.active.Load()
	}

	owner := idle.route
	owner.mu.Lock()
	owner.lanes = append(owner.lanes, idle)
	owner.mu.Unlock()
	r.discard(owner)
}

func (r *route) closeLanes() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, idle := range r.lanes {
		idle.pool.CloseIdleConnections()
	}
	r.lanes = nil
}
