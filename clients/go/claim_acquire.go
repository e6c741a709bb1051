package coracle

import (
	"context"
	"crypto/rand"
	"errors"
	"math"
	"net/http"
	"slices"
	"sync"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/wire"
)

// bid is a claim from its first request until its release, whether or not it is granted.
type bid struct {
	client *Client
	// objects are the labels of what is claimed, and label is their summary.
	objects []string
	label   string
	// busy is the error code for an object that is not available.
	busy        Code
	session     *Session
	ownsSession bool
	// name makes a release harmless to the session's other claims, and a delayed acquire harmless after the release.
	// It is empty for a claim with a private session.
	name string
	// isUnfinished marks a barrier's party whose release must not count as finished work.
	isUnfinished bool
	// releases withdraw the claim, one request per object.
	releases []*wire.Request
	// enclosing are the locks whose holders wait for this claim, innermost first.
	enclosing []*Claim
}

// claimResponse has the fields that the grants and waits of all recipes share.
type claimResponse struct {
	Session    string            `json:"session"`
	ValidFor   api.Duration      `json:"valid_for"`
	Token      int64             `json:"token"`
	Items      []api.AcquiredOne `json:"items"`
	Position   int64             `json:"position"`
	Generation int64             `json:"generation"`
}

// newBid prepares to claim one object.
func newBid(o object, busy Code, release string) *bid {
	return &bid{
		client: o.client, objects: []string{o.label()}, label: o.label(), busy: busy,
		releases: []*wire.Request{o.write("POST", release)},
	}
}

// acquire waits for the grant and returns the claim. A grant of several objects names them itself.
func (b *bid) acquire(
	ctx context.Context, request *wire.Request, s *settings, family, name string,
) (*Claim, error) {
	b.enclosing = enclosingLocks(request, s)
	defer b.warnIfNested(ctx)()

	isOwner := func(o option) bool { return o.param == "owner" }
	if b.opensPrivateSession(s) && !slices.ContainsFunc(s.params, isOwner) {
		// A private session has no name that would identify this process.
		request.Param("owner", defaultSessionName())
	}

	response, granted, err := b.waitThroughFaults(ctx, request, s)
	if err != nil {
		return nil, err
	}

	claim := &Claim{bid: b, grantedAt: response.revision()}
	if claim.grantedAt == 0 {
		// Without the grant's revision, a missing hold proves nothing.
		claim.grantedAt = math.MaxInt64
	}
	claim.fence = Fence{[]hold{{family, name, granted.Token}}, claim}
	if len(granted.Items) > 0 {
		claim.fence.holds, b.releases = nil, nil
		for _, item := range granted.Items {
			claim.fence.holds = append(claim.fence.holds, hold{family, item.Name, item.Token})
			b.releases = append(b.releases, object{b.client, family, item.Name}.write("POST", "/release"))
		}
	}

	if claim.Token() == 0 {
		return nil, b.abandon(ctx, &ProtocolError{newBase(ErrProtocol, nil, "the grant of %s has no token", b.label)})
	}
	for i, release := range b.releases {
		release.Param("token", claim.fence.holds[i].token)
	}

	claim.held, claim.end = context.WithCancelCause(context.Background())
	claim.releaseOnce = sync.OnceValue(claim.startRelease)
	claim.unlink = context.AfterFunc(b.session.alive, claim.followSession)
	b.session.track(claim)

	if err := claim.Check(); err != nil {
		claim.releaseOnce()
		return nil, err
	}
	return claim, nil
}

// waitThroughFaults is like wait, but a bid with its own session starts over after a temporary fault.
func (b *bid) waitThroughFaults(ctx context.Context, request *wire.Request, s *settings) (*response, *claimResponse, error) {
	// A leader that has lost its term in an outage campaigns again before it can open a session.
	chosen, _ := b.client.transport.routes.affinity.current()
	hasStarted := b.busy == ErrNotElected && chosen != cluster{}

	for steps, delays := s.steps(), (backoff{}); ; {
		// A failed attempt is withdrawn in the background, so each has its own copy.
		attempt := *b
		response, granted, err := attempt.wait(ctx, request.Clone(), s, steps)
		if err == nil {
			*b = attempt
			return response, granted, nil
		}

		hasStarted = hasStarted || attempt.session != nil
		mayPass := isAny(err, ErrSessionLost, ErrSessionExpired) || hasStarted && isTemporary(err) && !isAny(err, ErrLimitReached)
		left, _ := steps.next()
		if !mayPass || s.session != nil || left == 0 || ctx.Err() != nil {
			return nil, nil, err
		}

		b.client.log.Warn("coracle: a wait starts over", "for", b.label, "error", err)
		pausing, stop := either(ctx, b.client.open)
		sleep(pausing, min(delays.after(err), left))
		stop()
	}
}

// wait sends request until it is granted. If it returns an error, the claim has been or is being withdrawn.
func (b *bid) wait(ctx context.Context, request *wire.Request, s *settings, steps waitSteps) (*response, *claimResponse, error) {
	if err := b.prepare(ctx, request, s); err != nil {
		return nil, nil, err
	}

	if b.opensPrivateSession(s) {
		response, granted, err := b.try(ctx, request, s)
		if !isAny(err, b.busy) {
			return response, granted, err
		}
		if wait, _ := steps.next(); wait == 0 {
			return nil, nil, notAcquired(b.label, b.busy, *s.wait, 0, err)
		}
	}

	if err := b.open(ctx, s); err != nil {
		return nil, nil, err
	}

	request.Param("session", b.session.id).AddHeader("Coracle-Claim", b.name)
	waiting, stop := either(ctx, b.session.alive)
	defer stop()

	var generation int64
	for isFirst := true; ; isFirst = false {
		wait, isLast := steps.next()
		step := request.Clone()
		b.declareNesting(step)
		isTry := isFirst && wait == 0
		if !isTry {
			step.Param("keep", true).Param("wait", max(wait, 1))
		}
		if generation != 0 {
			step.Param("generation", generation)
		}

		response, err := b.client.transport.send(waiting, step)
		state, err := decoded[claimResponse](response, err)
		if problem, ok := errors.AsType[*ProblemError](err); ok && isTry && problem.Code == b.busy {
			b.closeOwnSession()
			return nil, nil, notAcquired(b.label, b.busy, *s.wait, 0, err)
		}
		if isSessionGone(err) {
			b.session.lose("it expired or another client closed it", err)
			err = b.session.Check()
		}
		if err != nil {
			return nil, nil, b.abandon(ctx, err)
		}

		if generation == 0 && state.Generation != 0 {
			// The arrival at a barrier belongs to this generation, also if the next one has started meanwhile.
			generation = state.Generation
			b.releases[0].Param("generation", generation)
		}
		if err := b.session.Check(); err != nil {
			return nil, nil, b.abandon(ctx, err)
		}

		if response.status != http.StatusAccepted {
			return response, state, nil
		}
		if isLast {
			return nil, nil, b.abandon(ctx, notAcquired(b.label, b.busy, *s.wait, state.Position, nil))
		}
	}
}

// prepare checks the arguments, and waits until earlier claims on the objects have been released.
func (b *bid) prepare(ctx context.Context, request *wire.Request, s *settings) error {
	for _, r := range append([]*wire.Request{request}, b.releases...) {
		if r.Err != nil {
			return invalid("%v", r.Err)
		}
	}

	if s.session != nil && s.session.client != b.client {
		return invalid("session %s belongs to another client", s.session.id)
	}

	return b.client.awaitReleases(ctx, b.objects)
}

// open names the claim and finds its session.
func (b *bid) open(ctx context.Context, s *settings) (err error) {
	b.name, b.session = rand.Text(), s.session
	if b.session != nil {
		return b.session.Check()
	}

	b.ownsSession = true
	if b.session, err = b.client.openSession(ctx, s.ttl, nil, nil); err != nil {
		// An empty session may be left to expire, but nothing was claimed.
		if failed, ok := err.(callError); ok && failed.Effect() == EffectUnknown {
			failed.setUnknown(false)
		}
	}
	return err
}
