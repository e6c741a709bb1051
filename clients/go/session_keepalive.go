package coracle

import (
	"context"
	"fmt"
	"slices"
	"time"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/clock"
)

// keepAlive renews the session at due and then every third of its TTL, until it ends.
func (s *Session) keepAlive(due clock.Instant) {
	// Another cluster does not know the session, so a renewal there ends it.
	defer s.client.transport.routes.affinity.onSwitch(func() { signal(s.renewNow) })()

	for s.Check() == nil {
		next := s.nextRenewal(due)
		if !s.client.renewer.renew(s.alive, next, s.renewNow) {
			break
		}
		s.applyRenewal(next.response, next.err)
		due = next.nextDue()
	}

	s.mu.Lock()
	s.expiry.Stop()
	s.mu.Unlock()

	// A session that ran out of time is left to expire, so that its locks do not pass on any sooner than necessary.
	if isClosed(s.alive) {
		s.closeOnce()
	} else {
		s.client.log.Warn("coracle: a session has ended", "session", s.id, "error", context.Cause(s.alive))
	}
}

func (s *Session) nextRenewal(due clock.Instant) *renewal {
	s.mu.Lock()
	defer s.mu.Unlock()
	item := map[string]any{"id": s.id, "after": s.revision}
	return &renewal{kind: sessionRenewal, item: item, ttl: s.ttl, due: due, validUntil: s.validUntil}
}

// applyRenewal records the result of a renewal. No error ends the session before its validity does, unless it is gone.
func (s *Session) applyRenewal(response *response, err error) {
	renewed, err := decoded[api.SessionRenewed](response, err)

	s.mu.Lock()
	defer s.mu.Unlock()
	// A loss may already have been reported, so a late response must not undo it.
	if s.checkLocked() != nil {
		return
	}
	if isSessionGone(err) {
		s.lose(s.goneReason(), err)
	}
	if s.renewalError = err; err != nil {
		return
	}

	s.extend(response.sent.Add(time.Duration(renewed.ValidFor)))
	s.revision = max(s.revision, renewed.Revision)
	// A node that is behind an earlier response has outdated holds.
	if renewed.Revision >= s.heldAt {
		s.held = s.held[:0]
		s.heldAt = renewed.Revision
		for _, item := range renewed.Holds {
			s.held = append(s.held, hold{item.Family, item.Name, item.Token})
		}
	}

	for _, lost := range renewed.Lost {
		if s.onLoss != nil {
			s.onLoss(lost)
		}
		for claim := range s.claims {
			if slices.ContainsFunc(claim.fence.holds, hold{lost.Family, lost.Name, lost.Token}.reports) {
				claim.lose(fmt.Errorf("it was %s at revision %d", lost.Reason, lost.Revision))
			}
		}
	}
	s.checkHolds()
}

func (s *Session) goneReason() string {
	if s.isPrivate {
		return "its claim was broken, it expired, or another client closed it"
	}
	return "it expired or another client closed it"
}

// checkHolds ends the claims that the session lacked at or after their grant. The caller holds mu.
func (s *Session) checkHolds() {
	byToken := make(map[int64][]hold, len(s.held))
	for _, held := range s.held {
		byToken[held.token] = append(byToken[held.token], held)
	}
	for claim := range s.claims {
		s.checkHold(claim, func(token int64) []hold { return byToken[token] })
	}
}

func (s *Session) checkHold(claim *Claim, candidates func(token int64) []hold) {
	if s.heldAt < claim.grantedAt {
		return
	}
	for _, granted := range claim.fence.holds {
		if !slices.ContainsFunc(candidates(granted.token), func(held hold) bool { return held.reports(granted) }) {
			claim.lose(fmt.Errorf("its session no longer held it at revision %d", s.heldAt))
		}
	}
}

// track makes renewals report the loss of a claim, including one that happened before its grant arrived.
func (s *Session) track(claim *Claim) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.claims[claim] = struct{}{}
	s.checkHold(claim, func(int64) []hold { return s.held })
}

func (s *Session) untrack(claim *Claim) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.claims, claim)
}

// listenForLoss makes losses known within about a second instead of at the next renewal, until ctx is done.
// Changes up to the revision after are of no interest.
func (s *Session) listenForLoss(ctx context.Context, after int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.listeners++; s.listeners == 1 {
		s.client.losses.add(s, max(after, s.revision))
	}
	context.AfterFunc(ctx, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.listeners--; s.listeners == 0 {
			s.client.losses.remove(s)
		}
	})
}
