package coracle

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"log/slog"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	"coracle.invalid/client/internal/wire"
)

// attemptTimeout limits one attempt, including its body but not a requested wait.
const attemptTimeout = 6 * time.Second

// transport sends calls with retries and failover.
type transport struct {
	routes        *routes
	credentials   *credentials
	rotation      rotation
	timeout       time.Duration
	log           *slog.Logger
	injectHeaders func(context.Context, http.Header)
	// keysExpiredUntil is the Unix time in milliseconds up to which the cluster rejects idempotency keys. It matters if
	// this machine's clock is behind.
	keysExpiredUntil atomic.Int64
	// lastResponse is how long the last successful renewal or probe took, in nanoseconds.
	lastResponse atomic.Int64
}

func newTransport(config *Config, endpoints []*url.URL) *transport {
	isFromFile := config.TokenFile != "" || config.User != "" && config.PasswordFile != "" ||
		config.Token == "" && config.User == "" && config.CertFile != ""
	return &transport{
		rotation:      rotation{isFromFile: isFromFile},
		routes:        newRoutes(endpoints, newTLSSettings(config), config.Logger),
		credentials:   newCredentials(config),
		timeout:       config.Timeout,
		log:           config.Logger,
		injectHeaders: config.InjectHeaders,
	}
}

// callPlan is what all attempts of one call share.
type callPlan struct {
	// key is the idempotency key, if any. A generated one is replaced if the server rejects it as expired.
	key      string
	deadline time.Time
	// retriesOnlyUnknown ends the call after a failed attempt, unless it may have been applied.
	retriesOnlyUnknown bool
	// sharedAttempt, if set, replaces [transport.attempt] until a failure needs a request of its own.
	sharedAttempt func(context.Context, *wire.Request, string, time.Duration, time.Time) (*response, *failure)
}

// planCall returns the plan for a call whose timeout counts from started.
func (t *transport) planCall(request *wire.Request, started time.Time) *callPlan {
	plan := &callPlan{deadline: started.Add(t.timeout).Add(request.Wait)}
	if request.IsKeyed {
		plan.key = cmp.Or(request.OwnKey, t.newKey())
	}
	return plan
}

// send repeats a request until it has a final result, the call's timeout has passed, or ctx is done.
func (t *transport) send(ctx context.Context, request *wire.Request) (*response, error) {
	return t.sendPlanned(ctx, request, t.planCall(request, time.Now()))
}

// sendPlanned is like send, and updates the plan.
func (t *transport) sendPlanned(ctx context.Context, request *wire.Request, plan *callPlan) (*response, error) {
	if request.Err != nil {
		return nil, invalid("%v", request.Err)
	}

	deadline := plan.deadline
	waits := newRetriedWait(request)
	var (
		delays        backoff
		previous      *failure
		isUnknown     bool
		misconfigured int
	)

	started := time.Now()
	for attempt := 1; ctx.Err() == nil; attempt++ {
		// If the cluster may only be slow, ending the attempt early would leave no attempt that can succeed.
		if max(time.Since(started), t.probeInterval()) >= hurriedTimeout {
			ctx = hurriedBy(ctx, nil)
		}
		timeout := min(attemptTimeout, t.timeout, time.Until(deadline))
		try := t.attempt
		if plan.sharedAttempt != nil {
			try = plan.sharedAttempt
		}
		response, failed := try(ctx, waits.next(), plan.key, timeout, deadline)
		if failed == nil {
			return response, nil
		}

		if failed.needsOwnRequest {
			plan.sharedAttempt = nil
		}
		if attempt == 1 && plan.key != "" && request.OwnKey == "" && t.learnKeyExpiry(failed.err) {
			// No other attempt has used the old key, so a new one cannot cause a duplicate.
			plan.key = t.newKey()
			continue
		}

		isUnknown = !request.IsRead() && (failed.err.Effect() == EffectUnknown || isUnknown && !failed.isVerdict())
		if !failed.isRetryable || plan.retriesOnlyUnknown && !isUnknown {
			return nil, failed.final(isUnknown)
		}
		if misconfigured++; !failed.isMisconfigured {
			misconfigured = 0
		} else if t.routes.hasTriedAll(misconfigured) {
			return nil, failed.final(isUnknown)
		}

		left := time.Until(deadline)
		delay := max(min(delays.next(), left/2), retryAfter(failed.err))
		if left-delay < 50*time.Millisecond {
			// An attempt that the deadline cut short says less than the error response before it.
			if failed.isTimeout && previous != nil && timeout < attemptTimeout {
				failed = previous
			}
			return nil, failed.final(isUnknown)
		}

		previous = failed
		sleep(ctx, delay)
	}

	err := interrupted(ctx, request)
	err.setUnknown(isUnknown)
	return nil, err
}

// attempt sends a request once on the current route, and fails over if the result calls for it.
func (t *transport) attempt(
	ctx context.Context, request *wire.Request, key string, timeout time.Duration, callDeadline time.Time,
) (*response, *failure) {
	route := t.routes.current()
	response, failed := t.exchange(ctx, route, request, key, timeout, callDeadline)
	if failed != nil && failed.leavesNode {
		t.routes.failOver(route)
	}
	return response, failed
}

// learnKeyExpiry reports whether err rejects an idempotency key as too old, and dates later keys accordingly.
func (t *transport) learnKeyExpiry(err error) bool {
	problem, ok := errors.AsType[*ProblemError](err)
	if !ok || problem.Code != ErrIdempotencyKeyExpired {
		return false
	}
	until := member[time.Time](problem, "forgotten_until").UnixMilli()
	for known := t.keysExpiredUntil.Load(); known < until; known = t.keysExpiredUntil.Load() {
		t.keysExpiredUntil.CompareAndSwap(known, until)
	}
	return until > 0
}

// newKey returns a version 7 UUID.
func (t *transport) newKey() string {
	// The cluster's limit keeps moving, so a key that is dated just after it would soon be rejected again.
	const margin = 1000
	milliseconds := time.Now().UnixMilli()
	if until := t.keysExpiredUntil.Load(); until >= milliseconds {
		milliseconds = until + margin
	}
	var id [16]byte
	binary.BigEndian.PutUint64(id[:], uint64(milliseconds)<<16)
	_, _ = rand.Read(id[6:]) // It never fails.
	id[6], id[8] = id[6]&0x0f|0x70, id[8]&0x3f|0x80
	text := hex.EncodeToString(id[:])
	return text[:8] + "-" + text[8:12] + "-" + text[12:16] + "-" + text[16:20] + "-" + text[20:]
}
