package coracle

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"coracle.invalid/client/internal/wire"
)

// maxFailoverDelay limits the Retry-After of one endpoint's proxy, which says nothing about the other endpoints.
const maxFailoverDelay = time.Second

// failure is one failed attempt. The effect of err is that of this attempt alone.
type failure struct {
	err         callError
	isRetryable bool
	// leavesNode makes the client continue on the next node.
	leavesNode bool
	// isConnection means that no complete response arrived, and isTimeout that the attempt's time ran out.
	isConnection, isTimeout bool
	// isMisconfigured means that this endpoint will keep failing in the same way.
	isMisconfigured bool
	// needsOwnRequest means that another shared request would fail in the same way.
	needsOwnRequest bool
}

// final returns the call's error, with the effect of all its attempts.
func (f *failure) final(isUnknown bool) error {
	f.err.setUnknown(isUnknown)
	return f.err
}

// isVerdict reports whether the error comes from the replicated log, which knows every attempt with the same
// idempotency key. Only such an error settles an earlier attempt of unknown effect.
func (f *failure) isVerdict() bool {
	problem, ok := f.err.(*ProblemError)
	// An unknown code can come from anywhere. After epoch_changed, the restored cluster may contain the write.
	if !ok || !slices.Contains(knownCodes, problem.Code) ||
		isAny(problem, ErrRouteNotFound, ErrIdempotencyInFlight, ErrEpochChanged) {
		return false
	}
	switch problem.Status {
	case http.StatusNotFound, http.StatusConflict, http.StatusGone, http.StatusPreconditionFailed:
		return true
	}
	return problem.Code == ErrQuotaExceeded
}

// connectionFailure classifies an attempt without a complete response. Nothing was sent unless it had a connection.
func connectionFailure(ctx context.Context, route *route, request *wire.Request, err error, connected bool) *failure {
	failed := &failure{isRetryable: true, leavesNode: true, isConnection: true}
	if cause := context.Cause(ctx); cause == errSwitched {
		// The endpoint may be the one that leads to the new cluster.
		err, failed.leavesNode = cause, false
	} else if ctx.Err() != nil {
		err, failed.isTimeout = errNoResponse, true
	} else if connected && route.abandoned.responses.Load() > 0 {
		route.isBroken.Store(true)
	}

	if advice := tlsAdvice(err); advice != "" {
		failed.err = &TLSError{newBase(ErrTLS, err, "TLS with %s failed (%s)", route.base, advice)}
		failed.isMisconfigured = true
		route.isMisconfigured.Store(true)
		return failed
	}

	where := route.base
	// The call's last attempt may be here, although the reason that it fails is at another endpoint.
	if _, conflict := route.routes.affinity.current(); conflict != "" {
		where += " (" + conflict + ")"
	}
	failed.err = &UnreachableError{newBase(ErrUnreachable, err, "%v failed at %s", request, where)}
	failed.err.setUnknown(connected && !request.IsRead())
	return failed
}

// responseFailure classifies an error response by its problem document, or by its status if it came from a proxy.
func responseFailure(route *route, request *wire.Request, head *http.Response, body []byte) *failure {
	delay := parseRetryAfter(head.Header.Get("Retry-After"))
	if problem := parseProblem(request, body); problem != nil {
		problem.Status, problem.retryAfter = head.StatusCode, delay
		return problemFailure(problem)
	}

	status := head.StatusCode
	if isGateway := status >= 502 && status <= 504; isGateway || status == http.StatusTooManyRequests {
		err := &UnreachableError{newBase(ErrUnreachable, nil, "%v got status %d from a proxy at %s",
			request, status, route.base)}
		if isGateway && len(route.routes.endpoints) > 1 {
			delay = min(delay, maxFailoverDelay)
		}
		err.isUnknown, err.retryAfter = isGateway && !request.IsRead(), delay
		return &failure{err: err, isRetryable: true, leavesNode: isGateway}
	}

	advice := "check the URL and any proxy"
	if status/100 == 3 {
		advice = "redirects are not followed, so use the node's own URL"
	}
	err := &ProtocolError{newBase(ErrProtocol, nil, "%v got status %d (%q) from %s, which is not a Coracle response: %s",
		request, status, head.Header.Get("Content-Type"), route.base, advice)}
	err.isUnknown = status >= 500 && !request.IsRead()
	return &failure{err: err, leavesNode: true}
}

func problemFailure(problem *ProblemError) *failure {
	switch problem.Retry {
	case "same_request":
		// A node that was just partitioned does not know it yet, and times out waiting for its leader.
		return &failure{err: problem, isRetryable: true, leavesNode: problem.Code == ErrCommitTimeout}
	case "other_node":
		return &failure{err: problem, isRetryable: true, leavesNode: true}
	}
	return &failure{err: problem}
}

// parseProblem returns nil if body is not one of Coracle's problem documents.
func parseProblem(request *wire.Request, body []byte) *ProblemError {
	problem := &ProblemError{}
	if json.Unmarshal(body, &problem.Members) != nil {
		return nil
	}
	problem.Code, problem.Status = member[Code](problem, "code"), member[int](problem, "status")
	problem.Retry, problem.Detail = member[string](problem, "retry"), member[string](problem, "detail")
	if problem.Code == "" || problem.Retry == "" {
		return nil
	}
	problem.errorBase = newBase(problem.Code, nil, "%v: %s: %s", request, string(problem.Code), problem.Detail)
	if problem.Code == ErrUnknownParameter || problem.Code == ErrRouteNotFound || strings.Contains(problem.Detail, "unknown field") {
		problem.message += "; " + upgradeAdvice
	}
	problem.isUnknown = member[Effect](problem, "effect") != EffectNone
	for _, name := range []string{"code", "status", "retry", "detail", "effect"} {
		delete(problem.Members, name)
	}
	return problem
}

func parseRetryAfter(text string) time.Duration {
	if seconds, err := strconv.ParseUint(text, 10, 31); err == nil {
		return time.Duration(seconds) * time.Second
	}
	if date, err := http.ParseTime(text); err == nil {
		return max(time.Until(date), 0)
	}
	return 0
}

// retryAfter returns the Retry-After of the response that caused err, or 0.
func retryAfter(err error) time.Duration {
	var delayed interface{ delay() time.Duration }
	if errors.As(err, &delayed) {
		return delayed.delay()
	}
	return 0
}
