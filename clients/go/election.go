package coracle

import (
	"context"
	"iter"

	"coracle.invalid/client/api"
)

// Election chooses one leader among your processes. The leader publishes a value, such as its address.
type Election struct{ object }

// Election returns a handle to an election.
func (c *Client) Election(name string) *Election { return &Election{object{c, "elections", name}} }

// Term is a period of leadership. Releasing it resigns.
type Term struct {
	*Claim
	election object
}

// Run waits to become the leader, calls work and resigns. See [Election.Campaign] and [Claim.Run].
func (e *Election) Run(
	ctx context.Context, value Value, work func(ctx context.Context, fence Fence) error, options ...Option,
) error {
	term, err := e.Campaign(ctx, value, options...)
	if err != nil {
		return err
	}
	return term.Run(ctx, work)
}

// Campaign waits to become the leader. The caller must release the term. It takes [Priority], [Wait], [TTL],
// [InSession] and [Owner].
func (e *Election) Campaign(ctx context.Context, value Value, options ...Option) (*Term, error) {
	request := e.write("POST", "/campaign").Raw(value.Bytes, value.ContentType)
	s := applyOptions(request, options, "Priority Wait TTL InSession Owner Fence")
	claim, err := newBid(e.object, ErrNotElected, "/resign").acquire(ctx, request, s, e.family, e.name)
	if err != nil {
		return nil, err
	}
	return &Term{claim, e.object}, nil
}

// Proclaim replaces the leader's value.
func (t *Term) Proclaim(ctx context.Context, value Value) error {
	if err := t.Check(); err != nil {
		return err
	}
	request := t.election.write("POST", "/proclaim").Param("session", t.bid.session.id).Param("token", t.Token())
	err := t.election.client.do(ctx, request.Raw(value.Bytes, value.ContentType))
	if isAlreadyEnded(err) {
		t.lose(err)
		return t.Check()
	}
	return err
}

// Leader returns the current leader, or nil if there is none.
func (e *Election) Leader(ctx context.Context) (*api.Leader, error) {
	election, err := e.Get(ctx)
	if isAny(err, ErrElectionVacant) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return election.Leader, nil
}

// Get returns the leader and the waiting candidates.
func (e *Election) Get(ctx context.Context) (*api.Election, error) {
	return fetch[api.Election](ctx, e.client, e.read(""))
}

// Watch streams the election's state, then elected, proclaimed and vacant events. It takes [After] and [Heartbeat].
func (e *Election) Watch(ctx context.Context, options ...Option) iter.Seq2[Update[api.Election], error] {
	return watchObject[api.Election](ctx, e.object, options)
}
