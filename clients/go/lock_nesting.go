package coracle

import (
	"context"
	"slices"
	"strings"
	"time"

	"coracle.invalid/client/internal/wire"
)

// maxEnclosing is the server's limit for the sessions in Coracle-Within.
const maxEnclosing = 32

// Within declares that the holder of another lock waits for this one, so that acquiring locks in opposite orders fails
// with [ErrWouldDeadlock]. Pass the fence that the enclosing function received, or its [Claim.Fence]. The locks that
// enclose that one are included while they are held.
//
// Nesting is never inferred from a context, which also reaches goroutines that the function does not wait for.
func Within(enclosing Fence) Option {
	return setting("Within", func(s *settings) { s.within = append(s.within, enclosing.claim) })
}

// enclosingLocks returns the held locks that the [Within] options name directly or indirectly, innermost first.
func enclosingLocks(request *wire.Request, s *settings) (locks []*Claim) {
	for _, parent := range s.within {
		if parent == nil || parent.fence.holds[0].family != "locks" {
			request.Fail("Within needs the fence of a lock that this process has acquired")
			continue
		}
		for _, claim := range append([]*Claim{parent}, parent.bid.enclosing...) {
			if claim.Check() == nil && !slices.Contains(locks, claim) {
				locks = append(locks, claim)
			}
		}
	}
	return locks
}

// declareNesting names the sessions of the enclosing locks that are still held.
func (b *bid) declareNesting(request *wire.Request) {
	var sessions []string
	for _, claim := range b.enclosing {
		id := claim.bid.session.id
		if len(sessions) < maxEnclosing && claim.bid.session != b.session && claim.Check() == nil && !slices.Contains(sessions, id) {
			sessions = append(sessions, id)
		}
	}
	if len(sessions) > 0 {
		request.AddHeader("Coracle-Within", strings.Join(sessions, ", "))
	}
}

// nestedWaitWarning is how long an acquire waits for an object of an enclosing [Claim.Run] before it logs a warning.
const nestedWaitWarning = time.Second

// runningClaims is the context key of the claims in whose [Claim.Run] a context was created.
type runningClaims struct{}

func (c *Claim) enclose(ctx context.Context) context.Context {
	outer, _ := ctx.Value(runningClaims{}).([]*Claim)
	return context.WithValue(ctx, runningClaims{}, append(slices.Clip(outer), c))
}

// warnIfNested reports a wait for an object that an enclosing function holds, until stop is called. That is no error,
// because the function need not wait for this goroutine.
func (b *bid) warnIfNested(ctx context.Context) (stop func()) {
	outer, _ := ctx.Value(runningClaims{}).([]*Claim)
	log := b.client.log
	for _, object := range b.objects {
		if slices.ContainsFunc(outer, func(c *Claim) bool { return slices.Contains(c.bid.objects, object) && c.Check() == nil }) {
			timer := time.AfterFunc(nestedWaitWarning, func() {
				log.Warn("coracle: possible deadlock: an enclosing Run has the same claim, and claims are not reentrant", "of", object)
			})
			return func() { timer.Stop() }
		}
	}
	return func() {}
}
