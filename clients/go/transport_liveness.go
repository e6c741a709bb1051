package coracle

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
	"time"

	"coracle.invalid/client/internal/wire"
)

const (
	// minProbeInterval is the probe interval while the cluster responds quickly.
	minProbeInterval = time.Second
	// searchTimeout is how long the other nodes have to respond to their probes.
	searchTimeout = 5 * time.Second
	// verdictDelay lets responses that arrive together count together, as after a pause of this process.
	verdictDelay = 200 * time.Millisecond
	// Slow responses vary widely, so a single URL gets this multiple of the time that the other probe took.
	verdictFactor   = 6
	maxVerdictDelay = 2 * time.Second
	// avoidSilent is how long failovers skip the endpoint of a silent node.
	avoidSilent = 5 * time.Second
)

var errNodeSilent = errors.New("the node is silent, and another one responds")

// liveness tracks whether a route's node still responds, for all calls, waits and streams together.
type liveness struct {
	// usable is done once the node is judged silent.
	usable  context.Context
	abandon context.CancelCauseFunc

	mu          sync.Mutex
	pending     int
	isMonitored bool
	// heard is when the node last sent anything, and busySince is when pending last rose from 0.
	heard, busySince time.Time
}

func (l *liveness) noteHeard() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.heard = time.Now()
}

// noteFrame records data on a stream. Behind a single URL, it says nothing about the nodes that have the other requests.
func (r *route) noteFrame() {
	l := &r.liveness
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.pending == 1 || !r.routes.isSingleURL() {
		l.heard = time.Now()
	}
}

func (l *liveness) wasHeardSince(start time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.heard.After(start)
}

// probeInterval returns how long a node with pending requests may be quiet before it is probed, and how long that probe
// may take before the other nodes are probed too. Probing sooner than a slow cluster responds would only add to its load.
func (t *transport) probeInterval() time.Duration {
	return max(minProbeInterval, 2*time.Duration(t.lastResponse.Load()))
}

// untilProbe returns how long the node may stay quiet. If nothing is pending, the monitor must end.
func (l *liveness) untilProbe(interval time.Duration) (left time.Duration, isPending bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.isMonitored = l.pending > 0
	quiet := min(time.Since(l.heard), time.Since(l.busySince))
	return interval - quiet, l.isMonitored
}

// whileResponsive counts a request as pending until finish is called. Its context ends if the node is judged silent.
func (t *transport) whileResponsive(ctx context.Context, route *route) (_ context.Context, finish func()) {
	l := &route.liveness
	ctx, cancel := either(ctx, l.usable)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.pending++; l.pending == 1 {
		l.busySince = time.Now()
	}
	if !l.isMonitored && !route.isTrial.Load() {
		l.isMonitored = true
		go t.monitor(route)
	}
	return ctx, func() {
		cancel()
		l.mu.Lock()
		defer l.mu.Unlock()
		l.pending--
	}
}

// monitor probes a quiet node while requests are pending. If it is silent, they all move to a node that responds.
func (t *transport) monitor(route *route) {
	for round := 0; t.routes.open.Err() == nil; {
		left, isPending := route.liveness.untilProbe(t.probeInterval())
		if !isPending {
			return
		} else if left > 0 {
			// The interval can shrink meanwhile.
			sleep(t.routes.open, min(left, minProbeInterval))
		} else if t.routes.balancer.needsProof() {
			t.probeProven(route, round)
			round++
		} else if t.leaveIfSilent(route) {
			return
		}
	}
}

// probeProven probes a proven connection, or else a new one. That needs no verdict, because a response reports a further
// silent member.
func (t *transport) probeProven(quiet *route, round int) {
	ctx, cancel := context.WithTimeout(t.routes.open, t.probeInterval())
	defer cancel()
	if idle := t.routes.proven.take(); idle != nil && t.prove(ctx, idle) {
		quiet.liveness.noteHeard()
	} else {
		go t.probeNew(round)
	}
	<-ctx.Done()
}

func (t *transport) leaveIfSilent(route *route) bool {
	started := time.Now()
	next := t.judge(route)
	if next == nil {
		return false
	}

	if t.routes.isSingleURL() {
		t.routes.discard(next)
		t.noteSilence(started)
	} else {
		t.routes.leaveSilent(route, next)
		t.log.Warn("coracle: a node is silent, so its requests move", "from", route.base, "to", next.base)
	}
	return true
}

// judge returns a route to a node that responds although the suspect does not, or nil. Silence alone is no reason to
// move: if every node is slow, or this process is, repeating the requests elsewhere would only add load.
func (t *transport) judge(suspect *route) (next *route) {
	started := time.Now()
	patience := t.probeInterval()
	ctx, cancel := context.WithTimeout(t.routes.open, patience+searchTimeout)
	var probes sync.WaitGroup
	var others []*route
	defer func() {
		cancel()
		probes.Wait()
		for _, route := range append(others, suspect) {
			if route != next {
				t.routes.discard(route)
			}
		}
	}()

	probes.Go(func() {
		if t.probe(ctx, suspect) != nil {
			t.lastResponse.Store(int64(time.Since(started)))
			suspect.liveness.noteHeard()
			cancel()
		}
	})
	if !sleep(ctx, patience) || suspect.liveness.wasHeardSince(started) {
		return nil
	}

	width := len(t.routes.endpoints) - 1
	var interval time.Duration
	if t.routes.isSingleURL() {
		// A new connection can reach another node, through a load balancer or another address.
		width = t.routes.balancer.startSearch()
		interval = searchInterval
	}
	responsive := make(chan *route, width)
	for other := suspect; len(others) < width; {
		other = t.routes.following(other)
		others = append(others, other)
	}

	for step, other := range others {
		probes.Go(func() {
			if !sleep(ctx, time.Duration(step)*interval) {
				return
			}
			sent := time.Now()
			head := t.probe(ctx, other)
			// A proxy or web server can respond too, but not with a revision.
			if head != nil && head.StatusCode == http.StatusOK && head.Header.Get("Coracle-Revision") != "" &&
				!t.routes.affinity.hasLeft(clusterOf(head.Header)) && sleep(ctx, t.verdictDelayAfter(time.Since(sent))) {
				responsive <- other
			}
		})
	}

	select {
	case other := <-responsive:
		if ctx.Err() == nil && !suspect.liveness.wasHeardSince(started) {
			return other
		}
	case <-ctx.Done():
	}
	return nil
}

func (t *transport) verdictDelayAfter(took time.Duration) time.Duration {
	if !t.routes.isSingleURL() {
		return verdictDelay
	}
	return min(max(verdictFactor*took, verdictDelay), maxVerdictDelay)
}

// probe returns the head of any response to a request that needs neither credentials nor a leader, or nil.
func (t *transport) probe(ctx context.Context, route *route) *http.Response {
	pool, err := route.pool()
	if err != nil {
		return nil
	}
	return t.probePool(ctx, route, pool)
}

func (t *transport) probePool(ctx context.Context, route *route, pool *http.Transport) *http.Response {
	request := wire.New("GET", "/livez")
	outgoing, err := http.NewRequestWithContext(ctx, request.Method, route.base+request.Path, nil)
	if err != nil {
		return nil
	}
	t.setHeaders(outgoing, request, "", "")
	head, err := pool.RoundTrip(outgoing)
	if err != nil {
		return nil
	}
	defer head.Body.Close()
	// Reading the body keeps the connection.
	_, _ = io.CopyN(io.Discard, head.Body, 4096)
	t.noteReport(head.Header)
	return head
}
