package coracle

import (
	"cmp"
	"context"
	"errors"
	"time"

	"coracle.invalid/client/internal/wire"
)

// opensPrivateSession reports whether the first request for a claim can open its session too.
func (b *bid) opensPrivateSession(s *settings) bool {
	return s.session == nil && (b.busy == ErrLockHeld || b.busy == ErrPermitsExhausted)
}

// try claims a free object with a private session, which the server opens with the claim and ends with it.
func (b *bid) try(ctx context.Context, request *wire.Request, s *settings) (*response, *claimResponse, error) {
	c := b.client
	ttl := *cmp.Or(s.ttl, new(defaultTTL))
	request = request.Clone().Param("ttl", ttl)
	b.declareNesting(request)

	// Close must wait for a grant that is in transit.
	defer c.tasks.enter()()
	trying, stop := either(ctx, c.open)
	defer stop()
	plan := c.transport.planCall(request, time.Now())
	response, err := c.transport.sendPlanned(trying, request, plan)
	granted, err := decoded[claimResponse](response, err)
	if failed, ok := errors.AsType[Error](err); ok && failed.Effect() == EffectUnknown {
		awaitWithdrawal(b.undoTry(request, plan.key, ttl), briefWithdrawal)
	}
	if err != nil {
		return nil, nil, err
	}
	if granted.Session == "" {
		return nil, nil, &ProtocolError{newBase(ErrProtocol, nil, "the grant of %s has no session", b.label)}
	}

	b.ownsSession = true
	b.session = &Session{client: c, id: granted.Session, ttl: ttl, revision: response.revision(), isPrivate: true}
	b.session.start(response.sent.Add(time.Duration(granted.ValidFor)))
	if err := b.session.Check(); err != nil {
		return nil, nil, b.abandon(ctx, err)
	}
	return response, granted, nil
}

// undoTry releases what a try may have been granted, in the background. Only its response has the session, so the
// request is repeated. After the TTL, the session has expired anyway.
func (b *bid) undoTry(request *wire.Request, key string, ttl time.Duration) *outcome {
	c := b.client
	result := newOutcome()
	finished := c.releases.add(b.objects)
	c.tasks.start(func() {
		plan := &callPlan{key: key, deadline: time.Now().Add(min(ttl, c.transport.timeout))}
		granted, err := decoded[claimResponse](c.transport.sendPlanned(c.cleanup, request, plan))
		if err == nil {
			err = c.deleteSession(granted.Session)
		}
		finished()
		result.set(err)
	})
	return result
}
