package coracle

import (
	"context"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	// proofPeriod is how long attempts need proven connections after the last sign of a silent node.
	proofPeriod = 30 * time.Second
	// searchWidth is how many new connections may look for a node that responds, one per searchInterval.
	searchWidth    = 8
	searchInterval = 200 * time.Millisecond
	// A search within searchPause of another means that the URL is slow or down as a whole.
	searchPause = 10 * time.Second
)

// balancer keeps a client with a single URL away from a silent node behind it.
//
// The client cannot tell which node has an unanswered request. So when a member falls silent, it repeats all open
// attempts. For a while, it then uses connections that have responded since, which cannot lead to that member.
type balancer struct {
	mu sync.Mutex
	// usable is shared by all routes since restarted.
	usable     context.Context
	abandon    context.CancelCauseFunc
	restarted  time.Time
	proofUntil time.Time
	searched   time.Time
}

func (b *balancer) verdict() (context.Context, context.CancelCauseFunc) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.usable == nil {
		b.usable, b.abandon = context.WithCancelCause(context.Background())
	}
	return b.usable, b.abandon
}

func (b *balancer) needsProof() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return time.Now().Before(b.proofUntil)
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

// restart starts or prolongs the need for proof. It returns a function that ends all open attempts, or nil if they
// were repeated after the silence began.
func (b *balancer) restart(since time.Time) context.CancelCauseFunc {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	isKnown := now.Before(b.proofUntil) && b.restarted.After(since)
	b.proofUntil = now.Add(proofPeriod)
	if isKnown {
		return nil
	}

	b.restarted = now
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
		t.routes.proven.clear()
		t.routes.failOver(route)
		abandon(errNodeSilent)
		// This may be a renewal, which must not wait for the application's log handler.
		go t.log.Warn("coracle: a node is silent, so all requests move to new connections", "url", route.base)
	}
}
