package coracle

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"
)

// Effect reports whether a failed call may have changed anything.
type Effect string

const (
	// EffectNone means that the call changed nothing, and never will.
	EffectNone Effect = "none"
	// EffectUnknown means that the call may have been applied, or may still be.
	EffectUnknown Effect = "unknown"
)

// Error is implemented by every error that this package creates.
type Error interface {
	error
	// Effect covers all attempts of the call.
	Effect() Effect
}

// EffectOf returns the effect of the call that returned err. It is unknown if err did not come from this package.
func EffectOf(err error) Effect {
	if known, ok := errors.AsType[Error](err); ok {
		return known.Effect()
	}
	return EffectUnknown
}

// These values match the error types of the same name in [errors.Is].
var (
	ErrUnreachable = errors.New("coracle: the cluster is unreachable")
	ErrNotAcquired = errors.New("coracle: the claim was not granted in time")
	ErrClaimLost   = errors.New("coracle: the claim was lost")
	ErrSessionLost = errors.New("coracle: the session was lost")
	ErrInvalid     = errors.New("coracle: invalid argument or configuration")
	ErrTLS         = errors.New("coracle: TLS failed")
	ErrProtocol    = errors.New("coracle: unexpected response")
	ErrClosed      = errors.New("coracle: closed")

	ErrStillRunning = errors.New("coracle: a canceled block is still running")
)

// upgradeAdvice ends the errors that a server of an earlier release can cause.
const upgradeAdvice = "if the server is older than this library, upgrade the server"

// Code identifies an error response. Test for one with errors.Is(err, coracle.ErrLockHeld).
type Code string

// Error returns the code.
func (c Code) Error() string { return string(c) }

// errorBase has what all error types share.
type errorBase struct {
	message string
	cause   error
	// matches is the sentinel or code for errors.Is.
	matches    error
	isUnknown  bool
	retryAfter time.Duration
}

func newBase(matches, cause error, format string, arguments ...any) errorBase {
	return errorBase{message: fmt.Sprintf(format, arguments...), cause: cause, matches: matches}
}

// Error describes what failed and why.
func (e *errorBase) Error() string {
	text := "coracle: " + e.message
	if e.cause != nil {
		text += ": " + e.cause.Error()
	}
	if e.isUnknown {
		text += " (the request may have been applied)"
	}
	return text
}

// Effect reports whether the failed call may have changed anything.
func (e *errorBase) Effect() Effect {
	if e.isUnknown {
		return EffectUnknown
	}
	return EffectNone
}

// Unwrap returns the underlying error, if any.
func (e *errorBase) Unwrap() error { return e.cause }

// Is supports [errors.Is].
func (e *errorBase) Is(target error) bool { return target == e.matches }

func (e *errorBase) setUnknown(isUnknown bool) { e.isUnknown = isUnknown }

func (e *errorBase) delay() time.Duration { return e.retryAfter }

// ProblemError is an error response from the server. [errors.Is] matches it with its Code.
type ProblemError struct {
	errorBase
	Code   Code
	Status int
	// Retry is never, same_request, other_node, after_reread or after_change. The client has already retried where
	// that can help.
	Retry  string
	Detail string
	// Members has the other fields of the problem document, such as blockers or current_revision.
	Members map[string]json.RawMessage
}

// member decodes one of Members, or returns the zero value.
func member[T any](problem *ProblemError, name string) (value T) {
	_ = json.Unmarshal(problem.Members[name], &value)
	return value
}

// UnreachableError means that no node responded before the call's timeout.
type UnreachableError struct{ errorBase }

// NotAcquiredError means that a [Wait] ended before the grant. [errors.Is] also matches it with the code that the
// server uses for the same situation, such as [ErrLockHeld].
type NotAcquiredError struct {
	errorBase
	// Position is the last known position in the wait queue, or 0.
	Position int64
	code     Code
}

// Is supports [errors.Is].
func (e *NotAcquiredError) Is(target error) bool { return target == ErrNotAcquired || target == e.code }

// ClaimLostError means that a lock, permit, leadership, delivery, membership or registration is no longer held. If its
// session was lost, it wraps the [SessionLostError].
type ClaimLostError struct{ errorBase }

// SessionLostError means that a session has ended or could not be renewed in time. This is permanent.
type SessionLostError struct{ errorBase }

// InvalidError means that an argument or setting is wrong. Nothing was sent.
type InvalidError struct{ errorBase }

// TLSError means that the client and the node did not accept each other's certificates or protocol.
type TLSError struct{ errorBase }

// ProtocolError means that a response did not come from Coracle, or could not be decoded.
type ProtocolError struct{ errorBase }

// ClosedError means that the client, session or claim has been closed or released.
type ClosedError struct{ errorBase }

// StillRunningError means that a client or session was closed, but a block under one of its claims did not return in
// time. The claim is left to expire, because releasing it would let the next holder overlap with the block.
type StillRunningError struct{ errorBase }

// CanceledError means that the call's context was canceled or reached its deadline. [errors.Is] matches it with both
// the context's error and its cause, but never with a [Code]. The cause is often the failure of another call, as in an
// errgroup, and must not pass for the response to this one.
type CanceledError struct{ errorBase }

// Unwrap returns the context's error.
func (e *CanceledError) Unwrap() error { return e.matches }

// Is supports [errors.Is].
func (e *CanceledError) Is(target error) bool {
	_, isCode := target.(Code)
	return !isCode && errors.Is(e.cause, target)
}

// As supports [errors.As].
func (e *CanceledError) As(target any) bool {
	switch target.(type) {
	case **ProblemError, *Code:
		return false
	}
	return errors.As(e.cause, target)
}

// callError is an error whose effect the retry loop can still change.
type callError interface {
	Error
	setUnknown(bool)
}

// copyError returns an error that is equal to err, but whose effect can change independently.
func copyError(err callError) callError {
	duplicate := reflect.New(reflect.TypeOf(err).Elem())
	duplicate.Elem().Set(reflect.ValueOf(err).Elem())
	return duplicate.Interface().(callError)
}

func invalid(format string, arguments ...any) *InvalidError {
	return &InvalidError{newBase(ErrInvalid, nil, format, arguments...)}
}

func closed(what string) *ClosedError {
	return &ClosedError{newBase(ErrClosed, nil, "%s", what)}
}

func stillRunning(what string) *StillRunningError {
	return &StillRunningError{newBase(ErrStillRunning, nil,
		"a block is still running %s after %s was closed, so its claim is left to expire: return when the context is done",
		closeTimeout, what)}
}

func claimLost(what string, cause error) *ClaimLostError {
	return &ClaimLostError{newBase(ErrClaimLost, cause, "%s was lost", what)}
}

func notAcquired(what string, code Code, wait time.Duration, position int64, cause error) *NotAcquiredError {
	return &NotAcquiredError{newBase(nil, cause, "%s was not available within %s", what, wait), position, code}
}

// interrupted returns the error for an operation whose context is done.
func interrupted(ctx context.Context, what any) callError {
	cause := context.Cause(ctx)
	// Causes are shared between calls, and each call has its own effect, so these are copies.
	switch cause := cause.(type) {
	case *ClosedError:
		return &ClosedError{cause.errorBase}
	case *SessionLostError:
		return &SessionLostError{cause.errorBase}
	}
	return &CanceledError{newBase(ctx.Err(), cause, "%v was interrupted", what)}
}

// isAny reports whether err itself matches one of the targets. It ignores the errors that err wraps, because they
// describe other requests. For example, a call that ends because a session was lost in an outage is not worth a retry.
func isAny(err error, targets ...error) bool {
	own, ok := err.(interface{ Is(error) bool })
	if _, isCanceled := err.(*CanceledError); !ok || isCanceled {
		return false
	}
	return slices.ContainsFunc(targets, own.Is)
}

// isRejection reports whether the server rejected the credentials or found them insufficient.
func isRejection(err error) bool { return isAny(err, ErrUnauthenticated, ErrPermissionDenied) }

// isOutage reports whether a failed call can succeed later without anyone changing the request or the cluster's data.
func isOutage(err error) bool {
	if problem, ok := err.(*ProblemError); ok {
		return problem.Retry == "same_request" || problem.Retry == "other_node" || problem.Code == ErrLimitReached
	}
	return isAny(err, ErrUnreachable, ErrProtocol, ErrTLS)
}

// isTemporary reports whether a new call can succeed once the cluster has recovered.
func isTemporary(err error) bool {
	return isOutage(err) || isAny(err, ErrQuotaExceeded, ErrDiskFull, ErrEpochChanged, ErrReplyForgotten, ErrIdempotencyKeyExpired)
}
