package coracle

import (
	"context"
	"errors"
	"iter"
	"net/http"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/wire"
)

// Barrier makes processes wait for each other. Its kind decides which methods apply: Enter for a cyclic barrier, Run for
// a double barrier, and Open, Close and Wait for a gate.
type Barrier struct{ object }

// Barrier returns a handle to a barrier.
func (c *Client) Barrier(name string) *Barrier { return &Barrier{object{c, "barriers", name}} }

// Arrival is a party's place in one generation of a barrier.
type Arrival struct {
	// Generation is never reused, so it can serve as a fencing token.
	Generation int64 `json:"generation"`
	// Index is the order of arrival, from 0.
	Index int64 `json:"index"`
}

// Create creates the barrier. It does nothing if the barrier exists with the same settings.
func (b *Barrier) Create(ctx context.Context, config api.NewBarrier) error {
	return b.client.do(ctx, b.write("PUT", "").JSON(config))
}

// Enter arrives at a cyclic barrier as the party id, and waits for the others. If one of them gives up or crashes, it
// fails with [ErrBarrierBroken]. It takes [Wait], [TTL] and [InSession].
func (b *Barrier) Enter(ctx context.Context, id string, options ...Option) (*Arrival, error) {
	party, arrival, err := b.enter(ctx, id, options)
	if err == nil {
		party.closeOwnSession()
	}
	return arrival, err
}

func (b *Barrier) enter(ctx context.Context, id string, options []Option) (*bid, *Arrival, error) {
	request := b.write("POST", "/enter").Param("id", id)
	party := newBid(b.object, ErrBarrierWaiting, "/leave")
	party.objects[0] += "/" + id
	// The last party can arrive while this one gives up, and then this one is inside.
	party.isUnfinished = true
	// A release only withdraws or cleans up, so other parties must not make it fail.
	party.releases[0].Param("id", id).Param("strict", false)
	s := applyOptions(request, options, "Wait TTL InSession Fence")
	response, _, err := party.wait(ctx, request, s, s.steps())
	arrival, err := decoded[Arrival](response, err)
	return party, arrival, err
}

// RunStrict is the same as [Barrier.Run].
func (b *Barrier) RunStrict(
	ctx context.Context, id string, work func(ctx context.Context, arrival Arrival) error, options ...Option,
) error {
	return b.Run(ctx, id, work, options...)
}

// Run enters a double barrier as the party id, calls work once all parties have arrived, and then leaves and waits for
// all of them to leave. If another party has crashed or failed, Run then fails with [ErrBarrierBroken], although this
// party has left. The context of work is canceled if the party's session is lost.
//
// If work fails or is canceled, Run returns without waiting. It takes the options of [Barrier.Enter], where [Wait] limits
// only the entry.
func (b *Barrier) Run(
	ctx context.Context, id string, work func(ctx context.Context, arrival Arrival) error, options ...Option,
) (err error) {
	if work == nil {
		return invalid("the function to run is nil")
	}

	party, arrival, err := b.enter(ctx, id, options)
	if err != nil {
		return err
	}

	hasLeft := false
	defer func() {
		if !hasLeft {
			err = party.abandon(ctx, err)
		}
	}()

	inside, cancel := either(ctx, party.session.alive)
	defer cancel()
	err = func() error {
		defer party.session.blocks.enter()()
		if err := party.session.Check(); err != nil {
			return err
		}
		return work(inside, *arrival)
	}()
	if err != nil {
		if ended := party.session.Check(); ended != nil && !errors.Is(err, ended) {
			return errors.Join(err, ended)
		}
		return err
	}

	// Work that was canceled may have returned early.
	party.isUnfinished = inside.Err() != nil
	for !hasLeft {
		leave := party.identify(b.write("POST", "/leave")).Param("id", id).Param("wait", maxWaitStep)
		response, err := b.client.transport.send(inside, leave)
		if _, err := decoded[api.Leaving](response, err); err != nil {
			return err
		}
		hasLeft = response.status != http.StatusAccepted
	}

	party.closeOwnSession()
	return nil
}

// Open opens a gate, and creates it if necessary.
func (b *Barrier) Open(ctx context.Context) error { return b.client.do(ctx, b.write("POST", "/open")) }

// Close closes a gate, and creates it if necessary.
func (b *Barrier) Close(ctx context.Context) error {
	return b.client.do(ctx, b.write("POST", "/close"))
}

// Wait waits until a gate is open, even if it does not exist yet or is closed again immediately. It takes [Wait].
func (b *Barrier) Wait(ctx context.Context, options ...Option) error {
	return awaitOpen(ctx, b.object, options, ErrBarrierWaiting, ErrBarrierNotFound, func(r *wire.Request, closedAt int64) {
		// An opening between two requests must not be missed.
		r.Param("after", closedAt)
	})
}

// awaitOpen waits for a gate or latch. It calls resume, if that is set, after the first request that times out.
func awaitOpen(
	ctx context.Context, o object, options []Option, busy, missing Code, resume func(*wire.Request, int64),
) error {
	request := o.request("POST", "/await")
	s := parseOptions(request, options, "Wait")

	for steps := s.steps(); ; {
		wait, isLast := steps.next()
		response, err := o.client.send(ctx, request.Clone().Param("keep", true).Param("wait", max(wait, 1)))
		state, err := decoded[api.Gate](response, err)
		switch {
		case err != nil && !isAny(err, missing):
			return err
		case err == nil && response.status != http.StatusAccepted:
			return nil
		case isLast:
			return notAcquired(o.label(), busy, *s.wait, 0, err)
		case err == nil && resume != nil:
			resume(request, state.Revision)
			resume = nil
		case resume != nil:
			resume(request, member[int64](err.(*ProblemError), "revision"))
			resume = nil
		}
	}
}

// Get returns the barrier's state, with its present and missing parties.
func (b *Barrier) Get(ctx context.Context) (*api.Barrier, error) {
	return fetch[api.Barrier](ctx, b.client, b.read(""))
}

// Watch streams the barrier's state and changes. It takes [After] and [Heartbeat].
func (b *Barrier) Watch(ctx context.Context, options ...Option) iter.Seq2[Update[api.Barrier], error] {
	return watchObject[api.Barrier](ctx, b.object, options)
}

// Delete deletes the barrier, which breaks it for waiting parties.
func (b *Barrier) Delete(ctx context.Context) error { return b.client.do(ctx, b.write("DELETE", "")) }
