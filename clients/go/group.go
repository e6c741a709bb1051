package coracle

import (
	"context"
	"crypto/rand"
	"fmt"
	"iter"
	"math"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"coracle.invalid/client/api"
)

// Group tracks live members, and divides a fixed number of slots among them.
type Group struct{ object }

// Group returns a handle to a group.
func (c *Client) Group(name string) *Group { return &Group{object{c, "groups", name}} }

// Get returns the members. If slots is above 0, each member has its share of that many slots.
func (g *Group) Get(ctx context.Context, slots int) (*api.Group, error) {
	request := g.read("")
	if slots != 0 {
		request.Param("slots", slots)
	}
	return fetch[api.Group](ctx, g.client, request)
}

// WaitForSize waits until the group has at least size members, and returns them. It takes [Wait].
func (g *Group) WaitForSize(ctx context.Context, size int, options ...Option) (*api.Group, error) {
	if size < 1 {
		return nil, invalid("the size to wait for must be at least 1, not %d", size)
	}
	request := g.read("").Param("min", size)
	s := parseOptions(request, options, "Wait")
	for steps := s.steps(); ; {
		wait, isLast := steps.next()
		response, err := g.client.send(ctx, request.Clone().Param("wait", max(wait, 1)))
		if err != nil || response.status != http.StatusNotModified {
			return decoded[api.Group](response, err)
		}
		if isLast {
			return nil, notAcquired(fmt.Sprintf("%s with %d members", g.label(), size), "", *s.wait, 0, nil)
		}
	}
}

// Watch streams the group's members, then each join and leave. It takes [After] and [Heartbeat].
func (g *Group) Watch(ctx context.Context, options ...Option) iter.Seq2[Update[api.Group], error] {
	return watchObject[api.Group](ctx, g.object, options)
}

// Membership keeps a member in a group, and joins again whenever its session is lost. It ends only when it leaves, when
// another client removes or replaces it, or when the server rejects it.
type Membership struct {
	group *Group
	id    string
	ttl   *time.Duration
	// active is done when the membership has ended, with the reason as its cause.
	active context.Context
	end    context.CancelCauseFunc
	left   *outcome
	// putting orders the requests that publish the value.
	putting sync.Mutex

	mu sync.Mutex
	// value is the last one that the server accepted, and pending a later one that it has not yet accepted or rejected.
	value, pending *Value
	session        *Session
	claim          string
}

// Join adds a member with a value, such as its address. Use a stable id, such as the host name. It takes [TTL].
func (g *Group) Join(ctx context.Context, id string, value Value, options ...Option) (*Membership, error) {
	check := g.write("PUT", "/members/{id}", id)
	s := parseOptions(check, options, "TTL")
	if check.Err != nil {
		return nil, invalid("%v", check.Err)
	}
	value.Bytes = slices.Clone(value.Bytes)
	m := &Membership{group: g, id: id, ttl: s.ttl, value: &value, left: newOutcome()}
	m.active, m.end = context.WithCancelCause(g.client.open)
	if err := m.join(ctx); err != nil {
		m.end(err)
		return nil, err
	}
	g.client.tasks.start(m.maintain)
	return m, nil
}

func (m *Membership) label() string { return m.group.label() + "/members/" + m.id }

// join adds the member with a new session.
func (m *Membership) join(ctx context.Context) error {
	// The session has nothing else to lose. A removal before the join is that of an attempt which the node undid,
	// because its response was not delivered. The removal and the join's response can arrive in either order.
	var removal atomic.Pointer[api.Lost]
	var joinedAt atomic.Int64
	joinedAt.Store(math.MaxInt64)
	endIfRemoved := func() {
		if lost := removal.Load(); lost != nil && lost.Revision > joinedAt.Load() {
			m.end(claimLost(m.label(), fmt.Errorf("it was %s at revision %d", lost.Reason, lost.Revision)))
		}
	}

	session, err := m.group.client.openSession(ctx, m.ttl, nil, func(lost api.Lost) {
		removal.Store(&lost)
		endIfRemoved()
	})
	if err != nil {
		return err
	}

	claim := rand.Text()
	m.putting.Lock()
	defer m.putting.Unlock()
	joined, err := m.putLatest(ctx, session, claim)
	if err != nil {
		session.closeOnce()
		return err
	}

	joinedAt.Store(joined.Revision)
	endIfRemoved()
	session.listenForLoss(session.alive, 0)

	m.mu.Lock()
	defer m.mu.Unlock()
	m.session, m.claim = session, claim
	return nil
}

// putLatest publishes the latest value that the server accepts.
func (m *Membership) putLatest(ctx context.Context, session *Session, claim string) (*api.Joined, error) {
	m.mu.Lock()
	accepted, pending := m.value, m.pending
	m.mu.Unlock()
	if pending != nil {
		joined, err := m.put(ctx, session, claim, pending)
		if !isBadValue(err) {
			return joined, err
		}
		m.group.client.log.Warn("coracle: a member joins again with its previous value", "of", m.label(), "error", err)
	}
	return m.put(ctx, session, claim, accepted)
}

func (m *Membership) put(ctx context.Context, session *Session, claim string, value *Value) (*api.Joined, error) {
	request := m.group.write("PUT", "/members/{id}", m.id).Raw(value.Bytes, value.ContentType)
	request.Param("session", session.id).AddHeader("Coracle-Claim", claim)
	joined, err := fetch[api.Joined](ctx, m.group.client, request)
	m.mu.Lock()
	defer m.mu.Unlock()
	if err == nil {
		m.value = value
	}
	if m.pending == value && (err == nil || isBadValue(err)) {
		m.pending = nil
	}
	return joined, err
}

func isBadValue(err error) bool { return isAny(err, ErrInvalid, ErrInvalidArgument, ErrTooLarge) }

func (m *Membership) current() (*Session, string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.session, m.claim
}

func (m *Membership) maintain() {
	c := m.group.client
	for delays := (backoff{}); m.active.Err() == nil; {
		session, _ := m.current()
		select {
		case <-m.active.Done():
			continue
		case <-session.alive.Done():
		}

		err := m.join(m.active)
		switch {
		case err == nil || m.active.Err() != nil:
			delays = backoff{}
		case c.transport.outlasts(err) || isTemporary(err) || isSessionGone(err) || isAny(err, ErrSessionLost):
			c.log.Warn("coracle: a member cannot join again, and keeps trying", "of", m.label(), "error", err)
			sleep(m.active, delays.after(err))
		default:
			m.end(claimLost(m.label(), err))
		}
	}

	if !isClosed(m.active) {
		c.log.Warn("coracle: a membership has ended", "of", m.label(), "error", m.Err())
	}
	session, _ := m.current()
	m.left.set(session.Close(c.cleanup))
}

// SetValue publishes a new value. If that fails, the value is still used when the member joins again, unless the server
// rejects it, for example because it is over 4 KiB.
func (m *Membership) SetValue(ctx context.Context, value Value) error {
	if err := m.Err(); err != nil {
		return err
	}
	value.Bytes = slices.Clone(value.Bytes)
	m.mu.Lock()
	m.pending = &value
	m.mu.Unlock()
	result := newOutcome()
	m.group.client.tasks.start(func() {
		m.putting.Lock()
		defer m.putting.Unlock()
		session, claim := m.current()
		_, err := m.put(ctx, session, claim, &value)
		result.set(err)
	})
	return result.wait(ctx, "updating "+m.label())
}

// Done returns a channel that is closed when the membership has ended permanently.
func (m *Membership) Done() <-chan struct{} { return m.active.Done() }

// Err returns why the membership has ended, or nil: a [ClosedError] if this process ended it, and otherwise a
// [ClaimLostError].
func (m *Membership) Err() error { return context.Cause(m.active) }

// Leave removes the member. A successor with the same ID is not affected.
func (m *Membership) Leave(ctx context.Context) error {
	m.end(closed(m.label() + " has left"))
	return m.left.wait(ctx, "leaving "+m.group.label())
}
