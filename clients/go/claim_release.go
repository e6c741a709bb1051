package coracle

import (
	"context"
	"slices"
	"sync"
	"time"

	"coracle.invalid/client/internal/wire"
)

// briefWithdrawal is how long a call that was canceled, or has lost the cluster, waits for its withdrawal.
const briefWithdrawal = time.Second / 4

// abandon withdraws a claim that will not be handed out, and returns err.
func (b *bid) abandon(ctx context.Context, err error) error {
	patience := attemptTimeout
	if ctx.Err() != nil || b.session.alive.Err() != nil {
		patience = briefWithdrawal
	}
	awaitWithdrawal(b.withdraw(), patience)
	return err
}

// awaitWithdrawal waits for a while, so that a claim has normally ended when its caller continues or exits.
func awaitWithdrawal(withdrawn *outcome, patience time.Duration) {
	select {
	case <-withdrawn.done:
	case <-time.After(patience):
	}
}

// withdraw releases the claim in the background, where no cancellation can stop it. The outcome is set after one call
// timeout at the latest, but a release from a shared session is repeated for as long as that session lives.
func (b *bid) withdraw() *outcome {
	result := newOutcome()
	finished := b.client.releases.add(b.objects)
	b.client.tasks.start(func() {
		err := b.sendReleases()
		b.closeOwnSession()

		t := b.client.transport
		if !t.outlasts(err) || b.ownsSession {
			finished()
			result.set(err)
		} else {
			defer finished()
			result.set(err)
			for delays := (backoff{}); t.outlasts(err) && sleep(b.session.alive, delays.after(err)); {
				err = b.sendReleases()
			}
		}

		if !b.ownsSession && isRejection(err) {
			b.client.log.Warn("coracle: a claim was not released, and lasts as long as its session", "of", b.label, "error", err)
		}
	})
	return result
}

// sendReleases returns the error that matters most: one that calls for another try, or else the first.
func (b *bid) sendReleases() (result error) {
	ctx := b.session.alive
	if b.ownsSession && b.session.isPrivate && !b.session.isPassedOn.Load() && ctx.Err() == nil {
		return b.releaseWithSession()
	}
	if ctx.Err() != nil && !isClosed(ctx) {
		// The server may keep a session for a while after this client has given it up.
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(b.client.cleanup, attemptTimeout)
		defer cancel()
	}

	for _, release := range b.releases {
		err := b.sendRelease(ctx, release)
		if b.client.transport.outlasts(err) && b.session.alive.Err() == nil {
			return err
		}
		if result == nil {
			result = err
		}
	}

	if isClosed(ctx) && b.ownsSession {
		// Closing the client closes the session, which completes the release.
		return b.session.closeOnce().wait(b.client.cleanup, "releasing "+b.label)
	}
	return result
}

// releaseWithSession releases all that a private session has, which ends the session too. Its renewals stop first,
// because one that overtook the response would report a loss.
func (b *bid) releaseWithSession() error {
	expired := &SessionLostError{newBase(ErrSessionLost, nil, "session %s expired during the release", b.session.id)}
	ctx, cancel := context.WithTimeoutCause(b.client.cleanup, b.session.ValidFor(), expired)
	defer cancel()
	b.session.endsWithRelease.Store(true)
	b.session.closeOnce()

	for _, release := range b.releases {
		if err := b.sendRelease(ctx, release); err != nil {
			b.client.tasks.start(func() { _ = b.client.deleteSession(b.session.id) })
			return err
		}
	}
	return nil
}

func (b *bid) sendRelease(ctx context.Context, release *wire.Request) error {
	request := b.identify(release)
	if b.isUnfinished {
		request.Param("failed", true)
	}
	_, err := decoded[struct{}](b.client.transport.send(ctx, request))
	return err
}

// identify returns a copy of request that refers to this claim.
func (b *bid) identify(request *wire.Request) *wire.Request {
	request = request.Clone().Param("session", b.session.id)
	if b.name != "" {
		request.AddHeader("Coracle-Claim", b.name)
	}
	return request
}

func (b *bid) closeOwnSession() {
	if b.ownsSession {
		b.session.closeOnce()
	}
}

// isAlreadyEnded reports whether a release failed because there was nothing to release.
func isAlreadyEnded(err error) bool {
	return isSessionGone(err) ||
		isAny(err, ErrClaimEnded, ErrNotHolder, ErrNotLeader, ErrLockNotFound, ErrSemaphoreNotFound, ErrElectionVacant)
}

// pendingReleases has a channel for each release in progress, by object. A new claim waits for them, because it would
// otherwise queue behind its predecessor.
type pendingReleases struct {
	mu       sync.Mutex
	byObject map[string][]chan struct{}
}

func (p *pendingReleases) add(objects []string) (finished func()) {
	done := make(chan struct{})
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.byObject == nil {
		p.byObject = map[string][]chan struct{}{}
	}
	for _, object := range objects {
		p.byObject[object] = append(p.byObject[object], done)
	}

	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		for _, object := range objects {
			p.byObject[object] = slices.DeleteFunc(p.byObject[object], func(c chan struct{}) bool { return c == done })
			if len(p.byObject[object]) == 0 {
				delete(p.byObject, object)
			}
		}
		close(done)
	}
}

func (p *pendingReleases) of(object string) []chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.byObject[object])
}

func (c *Client) awaitReleases(ctx context.Context, objects []string) error {
	for _, object := range objects {
		for _, done := range c.releases.of(object) {
			select {
			case <-done:
			case <-ctx.Done():
				return interrupted(ctx, "acquiring "+object)
			case <-time.After(c.transport.timeout):
				return &UnreachableError{newBase(ErrUnreachable, nil,
					"an earlier release of %s has not been confirmed within %s", object, c.transport.timeout)}
			}
		}
	}
	return nil
}
