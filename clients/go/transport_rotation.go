package coracle

import (
	"sync/atomic"
	"time"

	"coracle.invalid/client/internal/clock"
)

const (
	// rotationGrace is how long workers and streams wait for rejected credentials to be replaced.
	rotationGrace = 10 * time.Second
	// rotationPoll is the pause between their attempts.
	rotationPoll = time.Second
)

// rotation lets background work outlast credentials that are revoked before their replacement is in the file.
type rotation struct {
	// isFromFile is set if the token, password or certificate that identifies the client can be replaced.
	isFromFile bool
	// wasAccepted distinguishes a revocation from a configuration error.
	wasAccepted atomic.Bool
	// graceEnd is set by the first rejection after an accepted request.
	graceEnd atomic.Pointer[clock.Instant]
}

func (r *rotation) noteAccepted() {
	r.wasAccepted.Store(true)
	r.graceEnd.Store(nil)
}

// mayFix reports whether err rejects credentials whose replacement is still worth waiting for.
func (r *rotation) mayFix(err error) bool {
	if !r.isFromFile || !r.wasAccepted.Load() || !isAny(err, ErrUnauthenticated) {
		return false
	}
	end := clock.Now().Add(rotationGrace)
	if known := r.graceEnd.Load(); known != nil {
		end = *known
	} else {
		r.graceEnd.CompareAndSwap(nil, &end)
	}
	return end.Remaining() > 0
}

// mayPass reports whether a worker or stream should repeat a failed call.
func (t *transport) mayPass(err error) bool { return isOutage(err) || t.rotation.mayFix(err) }

// hasReplaceableCredentials reports whether a rejected client can still be accepted later.
func (t *transport) hasReplaceableCredentials() bool {
	return t.rotation.isFromFile || t.credentials.isRenewable()
}

// outlasts reports whether a release or membership should continue after a failed call.
func (t *transport) outlasts(err error) bool {
	return isOutage(err) || isRejection(err) && t.hasReplaceableCredentials()
}

// copyOutlasts reports whether a local copy should continue after a failed call. A 403 ends it.
func (t *transport) copyOutlasts(err error) bool {
	return t.outlasts(err) && !isAny(err, ErrPermissionDenied)
}

// endsRegistration reports whether err is a final rejection. With a token file or a login, a registration outlasts a 403
// too, because the next credentials may have the permission.
func (t *transport) endsRegistration(err error) bool {
	return isRejection(err) && !t.copyOutlasts(err) && !t.credentials.isRenewable()
}
