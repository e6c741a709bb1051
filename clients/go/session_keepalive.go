package coracle

import (
	"context"
	"fmt"
	"slices"
	"time"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/clock"
	"coracle.invalid/client/internal/wire"
)

// keepAlive renews the session at due and then every third of its TTL, until it ends.
func (s *Session) keepAlive(due clock.Instant) {
	// Another cluster does not know the session, so a renewal there ends it.
	defer s.client.transport.routes.affinity.onSwitch(func() { signal(s.renewNow) })()

	var delays backoff
	for clock.Sleep(s.alive, due, s.renewNow) && s.Check() == nil {
		sent, err := s.renew(delays.failures > 0)
		switch {
		case err == nil:
			due, delays = sent.Add(s.ttl/3), backoff{}
		case isSessionGone(err):
			s.lose("it expired or another client closed it", err)
		case isRejection(err) && !s.client.transport.hasReplaceableCredentials():
			// Nothing can renew the session now, but it is valid until its timer ends it.
			s.client.log.Warn("coracle: a session is no longer renewed", "session", s.id, "error", err)
			<-s.alive.Done()
		case isRejection(err):
			due = clock.Now().Add(s.ttl / 6)
		default:
			due = clock.Now().Add(max(min(delays.next(), s.ttl/12), retryAfter(err)))
		}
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

// renew makes one renewal, and returns when it was sent.
func (s *Session) renew(isRetry bool) (clock.Instant, error) {
	request := wire.New("POST", "/v1/sessions/{id}/renew", s.id).Param("after", s.seenRevision())
	response, err := s.client.transport.renew(s.alive, request, s.ttl, time.Now().Add(s.ValidFor()), isRetry)
	renewed, err := decoded[api.SessionRenewed](response, err)

	s.mu.Lock()
	defer s.mu.Unlock()
	// A loss may already have been reported, so a late response must not undo it.
	if lost := s.checkLocked(); lost != nil {
		return 0, lost
	}
	if s.renewalError = err; err != nil {
		return 0, err
	}

	s.extend(response.sent.Add(time.Duration(renewed.ValidFor)))
	s.revision = max(s.revision, renewed.Revision)
	// A node that is behind an earlier response has outdated holds.
	if at := response.revision(); at >= s.heldAt {
		s.held, s.heldAt = s.held[:0], at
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
	return response.sent, nil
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

func (s *Session) seenRevision() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.revision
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
