package coracle

import (
	"context"
	"errors"
	"math"
	"sync"
	"sync/atomic"
)

// Claim is a held lock, permit or leadership. The client renews it until it is released or lost, and never acquires it
// again by itself. It is safe for concurrent use.
type Claim struct {
	bid       *bid
	fence     Fence
	grantedAt int64
	// held is done when the claim is lost or released, with the error as its cause.
	held        context.Context
	end         context.CancelCauseFunc
	unlink      func() bool
	listenOnce  sync.Once
	releaseOnce func() *outcome
	// isSessionShared is set once the caller has the session, and may have attached more to it.
	isSessionShared atomic.Bool
	// transfers counts the transfers in progress. Their responses decide what a missing hold means.
	transfers     atomic.Int32
	isTransferred atomic.Bool
}

// Fence returns the option that makes a write conditional on this claim.
func (c *Claim) Fence() Fence { return c.fence }

// Token returns the fencing token.
func (c *Claim) Token() int64 { return c.fence.Token() }

// Session returns the session that holds the claim.
func (c *Claim) Session() *Session {
	c.isSessionShared.Store(true)
	return c.bid.session
}

// Check returns a [ClaimLostError] if the claim is lost, or a [ClosedError] once it is released. It sends no request.
func (c *Claim) Check() error {
	c.followSession()
	return context.Cause(c.held)
}

// Context returns a context that is canceled when the claim is lost or released. [context.Cause] has the reason. Once
// it has been called, a claim that an operator breaks is noticed within about a second, not at the next renewal.
func (c *Claim) Context() context.Context {
	c.listenOnce.Do(func() { c.bid.session.listenForLoss(c.held, c.unchangedUntil()) })
	return c.held
}

// unchangedUntil returns a revision before which no claim of the session can have been lost, or 0.
func (c *Claim) unchangedUntil() int64 {
	if !c.bid.ownsSession || c.grantedAt == math.MaxInt64 {
		return 0
	}
	return c.grantedAt
}

// Run calls work with a context that is also canceled when the claim is lost, and then releases the claim, even if ctx
// is done or work panics. It returns work's error, joined with a [ClaimLostError] if the claim did not last to the end.
func (c *Claim) Run(ctx context.Context, work func(ctx context.Context, fence Fence) error) (err error) {
	defer func() {
		releasing, cancel := outlasting(context.WithoutCancel(ctx), ctx, closeTimeout)
		defer cancel()
		if releaseErr := c.Release(releasing); err == nil {
			err = releaseErr
		} else if releaseErr != nil && !errors.Is(err, releaseErr) {
			err = errors.Join(err, releaseErr)
		}
	}()

	if work == nil {
		return invalid("the function to run is nil")
	}

	// The block is counted before the check, so that closing the session cannot miss it.
	defer c.bid.session.blocks.enter()()
	if err := c.Check(); err != nil {
		return err
	}

	guarded, cancel := either(ctx, c.Context())
	defer cancel()
	return work(c.enclose(guarded), c.fence)
}

// Release gives up the claim. It returns a [ClaimLostError] if the claim had been lost. If ctx is done or the cluster
// is unreachable, it returns an error and the release continues in the background. Later calls return the same result.
func (c *Claim) Release(ctx context.Context) error {
	return c.releaseOnce().wait(ctx, "releasing "+c.bid.label)
}

// Transfer passes the claim to the session with the ID to, and ends it here as a release does. If the cluster rejects
// that, the claim stays held. After an error with an unknown effect, it is lost, and still has to be released.
func (c *Claim) Transfer(ctx context.Context, to string) error {
	if len(c.fence.holds) > 1 {
		return invalid("locks that were acquired together cannot be transferred")
	}
	if err := c.Check(); err != nil {
		return err
	}

	held := c.fence.holds[0]
	request := object{c.bid.client, held.family, held.name}.write("POST", "/transfer")
	c.transfers.Add(1)
	err := c.bid.client.do(ctx, request.Param("session", c.bid.session.id).Param("token", held.token).Param("to", to))
	if err == nil {
		c.isTransferred.Store(true)
		c.releaseOnce()
	}
	c.transfers.Add(-1)

	if failed, ok := errors.AsType[Error](err); ok && failed.Effect() == EffectUnknown {
		// The new holder may have started.
		c.lose(err)
	}
	return err
}

func (c *Claim) startRelease() *outcome {
	lost := c.Check()
	c.end(closed(c.bid.label + " is released"))
	c.unlink()
	c.bid.session.untrack(c)

	result := newOutcome()
	if c.isTransferred.Load() {
		c.bid.closeOwnSession()
		result.set(nil)
		return result
	}

	released := c.bid.withdraw()
	if lost != nil {
		result.set(lost)
		return result
	}

	c.bid.client.tasks.start(func() {
		<-released.done
		err := released.err
		// A renewal may be the first to find that the session has ended, which interrupts the release.
		if isAlreadyEnded(err) || isAny(err, ErrSessionLost) && isSessionGone(errors.Unwrap(err)) {
			err = claimLost(c.bid.label, err)
		}
		result.set(err)
	})
	return result
}

func (c *Claim) lose(cause error) {
	if c.transfers.Load() > 0 && c.bid.session.alive.Err() == nil {
		return
	}
	lost := claimLost(c.bid.label, cause)
	isPrivate := c.bid.ownsSession && !c.isSessionShared.Load()
	c.end(lost)
	if isPrivate && context.Cause(c.held) == error(lost) {
		// The caller may never release a lost claim. Closing the session could free other locks that are still in use.
		c.bid.session.lose("the claim that it was opened for has ended", lost)
	}
}

// followSession ends the claim if its session has ended.
func (c *Claim) followSession() {
	if err := c.bid.session.Check(); errors.Is(err, ErrClosed) {
		c.end(err)
	} else if err != nil {
		c.lose(err)
	}
}

// run completes the Run method of a recipe.
func run(ctx context.Context, claim *Claim, err error, work func(context.Context, Fence) error) error {
	if err != nil {
		return err
	}
	return claim.Run(ctx, work)
}
