package coracle

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"math"
	"net/http"
	"slices"
	"sync"
	"time"

	"coracle.invalid/client/internal/clock"
	"coracle.invalid/client/internal/wire"
)

const (
	// maxRenewals is the server's limit for the items of one request.
	maxRenewals = 500
	// fewRenewals is the limit for smallPeriod after a rejection, which may come from a proxy's limit for bodies.
	fewRenewals = 100
	smallPeriod = 10 * time.Minute
)

// renewalKind is the field of the request and the response that lists an item.
type renewalKind string

const (
	sessionRenewal  renewalKind = "sessions"
	instanceRenewal renewalKind = "instances"
)

// renewal is the next renewal of a session or registration.
type renewal struct {
	kind renewalKind
	item any
	ttl  time.Duration
	// due is guarded by the renewer's mutex.
	due        clock.Instant
	validUntil clock.Instant

	// done is closed when the following fields are set.
	done     chan struct{}
	response *response
	err      error
	// isPaused means that the whole request has failed, after which the renewer pauses by itself.
	isPaused bool
}

// nextDue returns when the item should be renewed again.
func (r *renewal) nextDue() clock.Instant {
	switch {
	case r.err == nil:
		return r.response.sent.Add(r.ttl / 3)
	case r.isPaused:
		return clock.Now()
	}
	return clock.Now().Add(min(rotationPoll, r.ttl/12))
}

// renewer renews a client's sessions and registrations, with one request in flight for all that are due.
type renewer struct {
	client *Client
	hedger hedger
	wake   chan struct{}
	// rejected is when a whole request was last rejected.
	rejected time.Time

	mu        sync.Mutex
	waiting   map[*renewal]struct{}
	isRunning bool
	// wakeAt is when the running goroutine looks at the waiting renewals again at the latest.
	wakeAt clock.Instant
}

func newRenewer(c *Client) *renewer {
	return &renewer{client: c, hedger: hedger{transport: c.transport}, wake: make(chan struct{}, 1), waiting: map[*renewal]struct{}{}}
}

// renew has an item renewed when it is due, or when early has a value. It returns false if ctx is done first.
func (r *renewer) renew(ctx context.Context, next *renewal, early chan struct{}) bool {
	next.done = make(chan struct{})
	r.add(next)
	defer r.remove(next)

	for wake := early; ; {
		select {
		case <-ctx.Done():
			return false
		case <-next.done:
			return true
		case <-wake:
			if !r.advance(next) {
				// The request has left, so the signal is for the following renewal.
				signal(early)
				wake = nil
			}
		}
	}
}

func (r *renewer) add(next *renewal) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.waiting[next] = struct{}{}
	if !r.isRunning {
		r.isRunning = true
		r.client.tasks.start(r.run)
	} else if next.due < r.wakeAt {
		signal(r.wake)
	}
}

func (r *renewer) remove(next *renewal) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.waiting, next)
}

// advance makes a renewal due, and reports whether it was still waiting.
func (r *renewer) advance(next *renewal) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	_, isWaiting := r.waiting[next]
	next.due = clock.Now()
	signal(r.wake)
	return isWaiting
}

// run sends requests until no renewal is waiting.
func (r *renewer) run() {
	open := r.client.open
	for delays := (backoff{}); open.Err() == nil; {
		batch, ttl, wakeAt := r.take()
		switch {
		case ttl == 0:
			return
		case len(batch) == 0:
			clock.Sleep(open, wakeAt, r.wake)
		default:
			if err := r.send(batch, ttl); err != nil {
				sleep(open, min(delays.after(err), ttl/12))
			} else {
				delays = backoff{}
			}
		}
	}
}

// take returns the items of the next request, or none and when to look again. ttl is the shortest of all waiting items,
// because they all wait for that request. If it is 0, none is left, and the goroutine must end.
func (r *renewer) take() (batch []*renewal, ttl time.Duration, wakeAt clock.Instant) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.isRunning = len(r.waiting) > 0; !r.isRunning {
		return nil, 0, 0
	}

	now := clock.Now()
	ttl = math.MaxInt64
	r.wakeAt = math.MaxInt64
	for next := range r.waiting {
		ttl = min(ttl, next.ttl)
		r.wakeAt = min(r.wakeAt, next.due)
		// Items that are renewed a little early stay together, which keeps the requests few.
		if next.due <= now.Add(next.ttl/12) {
			batch = append(batch, next)
		}
	}
	if r.wakeAt > now {
		return nil, ttl, r.wakeAt
	}

	slices.SortFunc(batch, func(a, b *renewal) int { return cmp.Compare(a.validUntil, b.validUntil) })
	limit := maxRenewals
	if time.Since(r.rejected) < smallPeriod {
		limit = fewRenewals
	}
	batch = batch[:min(len(batch), limit)]
	for _, next := range batch {
		delete(r.waiting, next)
	}
	return batch, ttl, r.wakeAt
}

// send makes one request, and gives each item its result. It returns the error of the request as a whole.
func (r *renewer) send(batch []*renewal, ttl time.Duration) error {
	items := map[renewalKind][]any{}
	for _, next := range batch {
		items[next.kind] = append(items[next.kind], next.item)
	}

	validity := func() time.Duration { return r.leastValidity(batch) }
	shared, err := r.hedger.send(r.client.open, wire.New("POST", "/v1/renewals").JSON(items), ttl, validity)
	if err != nil && (!isOutage(err) || isAny(err, ErrProtocol)) {
		r.rejected = time.Now()
	}
	results, err := renewalResults(shared, err, items)
	for _, next := range batch {
		if err != nil {
			next.err = err
			next.isPaused = true
		} else {
			next.response, next.err = results[next.kind][0].outcome(shared)
			results[next.kind] = results[next.kind][1:]
		}
		close(next.done)
	}
	return err
}

// leastValidity returns how long the first item to expire has left, in the batch or waiting. It ignores expired ones.
func (r *renewer) leastValidity(batch []*renewal) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	least := time.Duration(math.MaxInt64)
	for _, next := range slices.AppendSeq(slices.Clone(batch), maps.Keys(r.waiting)) {
		if left := next.validUntil.Remaining(); left > 0 {
			least = min(least, left)
		}
	}
	return least
}

// renewalResult is the response that an item's single renewal would have got.
type renewalResult struct {
	Status int             `json:"status"`
	Body   json.RawMessage `json:"body"`
}

// renewalResults returns one result for each item, or an error.
func renewalResults(shared *response, err error, items map[renewalKind][]any) (map[renewalKind][]renewalResult, error) {
	lists, err := decoded[struct{ Sessions, Instances []renewalResult }](shared, err)
	if err != nil {
		return nil, err
	}
	if len(lists.Sessions) != len(items[sessionRenewal]) || len(lists.Instances) != len(items[instanceRenewal]) {
		return nil, &ProtocolError{newBase(ErrProtocol, nil, "the response to %v lacks a result for each item", shared.request)}
	}
	return map[renewalKind][]renewalResult{sessionRenewal: lists.Sessions, instanceRenewal: lists.Instances}, nil
}

func (r renewalResult) outcome(shared *response) (*response, error) {
	if r.Status == http.StatusOK {
		return &response{shared.request, r.Status, shared.header, r.Body, shared.sent}, nil
	}
	if problem := parseProblem(shared.request, r.Body); problem != nil {
		return nil, problem
	}
	return nil, &ProtocolError{newBase(ErrProtocol, nil, "an item of %v got status %d without a problem", shared.request, r.Status)}
}
