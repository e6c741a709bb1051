package coracle

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/clock"
	"coracle.invalid/client/internal/wire"
)

const defaultTTL = 15 * time.Second

// SessionState is the state of a session according to this client.
type SessionState string

const (
	// SessionActive means that renewals are succeeding.
	SessionActive SessionState = "active"
	// SessionSuspended means that the last renewal failed. The session remains valid for [Session.ValidFor].
	SessionSuspended SessionState = "suspended"
	// SessionLost means that the session has ended or was closed. This is permanent.
	SessionLost SessionState = "lost"
)

// Session is a lifetime for keys and claims. The client renews it until it is closed or lost.
type Session struct {
	client *Client
	id     string
	ttl    time.Duration
	// isPrivate means that the server ends the session once nothing is attached to it.
	isPrivate bool
	// isPassedOn is set once the caller has passed the session to a call.
	isPassedOn atomic.Bool
	// endsWithRelease is set once the only claim of a private session is being released, so that closing takes no request.
	endsWithRelease atomic.Bool
	// alive is done when the session is lost or closed, with the error as its cause.
	alive    context.Context
	end      context.CancelCauseFunc
	renewNow chan struct{}
	// onLoss, if set, is called for each item that the live session loses.
	onLoss    func(api.Lost)
	closeOnce func() *outcome
	// blocks are the functions that are running under the session's claims.
	blocks taskGroup

	mu         sync.Mutex
	validUntil clock.Instant
	expiry     *clock.Timer
	// renewalError is why the last renewal failed, or nil.
	renewalError error
	// revision is the one up to which losses have been reported.
	revision int64
	// held is what the session held at heldAt.
	held   []hold
	heldAt int64
	claims map[*Claim]struct{}
	// listeners counts who is waiting for a loss.
	listeners int
}

// Session opens a session. A ttl of 0 means 15 s. It takes [SessionName], [LockDelay] and [KeepKeysOnExpiry].
func (c *Client) Session(ctx context.Context, ttl time.Duration, options ...Option) (*Session, error) {
	if ttl == 0 {
		return c.openSession(ctx, nil, options, nil)
	}
	return c.openSession(ctx, &ttl, options, nil)
}

func (c *Client) openSession(
	ctx context.Context, ttl *time.Duration, options []Option, onLoss func(api.Lost),
) (*Session, error) {
	s := &Session{client: c, ttl: defaultTTL, onLoss: onLoss}
	if ttl != nil {
		s.ttl = *ttl
	}

	request := wire.Keyed("POST", "/v1/sessions")
	body := map[string]any{"ttl": api.Duration(s.ttl), "name": defaultSessionName()}
	for _, o := range parseOptions(request, options, "SessionName LockDelay KeepKeysOnExpiry").params {
		body[o.param] = o.value
	}

	response, err := c.send(ctx, request.JSON(body))
	created, err := decoded[api.SessionCreated](response, err)
	if err != nil {
		return nil, err
	}

	s.id = created.ID
	s.revision = created.Revision
	s.start(response.sent.Add(time.Duration(created.ValidFor)))
	if err := s.Check(); err != nil {
		return nil, err
	}
	return s, nil
}

// start keeps a session alive that the server has opened.
func (s *Session) start(validUntil clock.Instant) {
	s.claims = map[*Claim]struct{}{}
	s.renewNow = make(chan struct{}, 1)
	s.alive, s.end = context.WithCancelCause(s.client.open)
	s.closeOnce = sync.OnceValue(s.startClosing)

	s.mu.Lock()
	defer s.mu.Unlock()
	s.extend(validUntil)
	s.client.tasks.start(func() { s.keepAlive(validUntil.Add(-s.ttl * 2 / 3)) })
}

// ID returns the session's ID.
func (s *Session) ID() string { return s.id }

// Context returns a context that is canceled when the session is lost or closed. [context.Cause] has the reason.
func (s *Session) Context() context.Context { return s.alive }

// Check returns a [SessionLostError] or [ClosedError] if the session has ended. It sends no request.
func (s *Session) Check() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.checkLocked()
}

// checkLocked reads the clock itself, because the expiry timer is late after a pause or suspend.
func (s *Session) checkLocked() error {
	if s.alive.Err() == nil && s.validUntil.Remaining() <= 0 {
		s.lose("it was not renewed in time", s.renewalError)
	}
	return context.Cause(s.alive)
}

// State returns the session's state. It sends no request.
func (s *Session) State() SessionState {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.checkLocked() != nil:
		return SessionLost
	case s.renewalError != nil:
		return SessionSuspended
	}
	return SessionActive
}

// ValidFor returns the time for which the session is certain not to expire.
func (s *Session) ValidFor() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.checkLocked() != nil {
		return 0
	}
	return max(s.validUntil.Remaining(), 0)
}

// Close ends the session, which releases its claims and deletes its keys. If ctx is done, closing continues in the
// background. Closing a session that has already ended is not an error.
//
// Renewals stop and running blocks are canceled immediately, but nothing is released until all blocks have returned. If
// that takes over five seconds, Close returns a [StillRunningError], and the session may expire first.
func (s *Session) Close(ctx context.Context) error {
	return s.closeOnce().wait(ctx, "closing session "+s.id)
}

func (s *Session) startClosing() *outcome {
	result := newOutcome()
	// The task is counted before the keep-alive ends, so that closing the client cannot miss it.
	s.client.tasks.start(func() {
		<-s.alive.Done()
		s.client.blockedSessions.Add(1)
		patience, cancel := context.WithTimeout(s.client.cleanup, closeTimeout)
		defer cancel()
		isLate := !s.blocks.waitUntil(patience)
		if isLate {
			result.set(stillRunning("session " + s.id))
			if !s.blocks.waitUntil(s.client.cleanup) {
				return
			}
		}

		s.client.blockedSessions.Add(-1)
		if err := s.delete(); !isLate {
			result.set(err)
		}
	})

	s.end(closed("session " + s.id + " is closed"))
	return result
}

func (s *Session) delete() error {
	if s.endsWithRelease.Load() {
		return nil
	}
	return s.client.deleteSession(s.id)
}

func (c *Client) deleteSession(id string) error {
	_, err := decoded[struct{}](c.transport.send(c.cleanup, wire.Keyed("DELETE", "/v1/sessions/{id}", id)))
	if isSessionGone(err) {
		return nil
	} else if err != nil {
		c.log.Warn("coracle: a session was not closed, and expires with its TTL", "session", id, "error", err)
	}
	return err
}

func (s *Session) lose(reason string, cause error) {
	s.end(&SessionLostError{newBase(ErrSessionLost, cause, "session %s was lost, because %s", s.id, reason)})
}

// extend moves the end of the validity forward. The caller holds mu.
func (s *Session) extend(until clock.Instant) {
	if s.expiry != nil {
		s.expiry.Stop()
	}
	s.validUntil = max(s.validUntil, until)
	s.expiry = clock.AfterFunc(s.validUntil, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		// The timer runs on another clock, so it can be slightly early.
		if s.checkLocked() == nil {
			s.extend(s.validUntil)
		}
	})
}

func isSessionGone(err error) bool {
	return isAny(err, ErrSessionExpired, ErrSessionNotFound, ErrEpochChanged)
}

// isClosed reports whether ctx ended because this process closed something.
func isClosed(ctx context.Context) bool { return errors.Is(context.Cause(ctx), ErrClosed) }
