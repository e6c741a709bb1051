package coracle

import (
	"context"
	"errors"
	"time"
)

// progressBytes is how much of a response must arrive to restart the timeout of its attempt.
const progressBytes = 1 << 20

// hurriedTimeout limits an attempt while something stops, so that there is time to repeat it.
const hurriedTimeout = 2 * time.Second

// stoppingKey is the context key of the context whose end hurries attempts.
type stoppingKey struct{}

// hurriedBy returns a context whose attempts are limited to hurriedTimeout once stopping is done, if there is one.
func hurriedBy(ctx, stopping context.Context) context.Context {
	return context.WithValue(ctx, stoppingKey{}, stopping)
}

var errNoResponse = errors.New("no response in time")

// attemptLimit ends an attempt at its timeout, unless a large response keeps arriving.
type attemptLimit struct {
	timer        *time.Timer
	cancel       context.CancelCauseFunc
	deadline     time.Time
	callDeadline time.Time
	// received counts the bytes since the timeout last restarted.
	received int
	// unlink is nil unless the attempt can be hurried.
	unlink func() bool
}

func startAttemptLimit(ctx context.Context, timeout time.Duration, callDeadline time.Time) (context.Context, *attemptLimit) {
	ctx, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(timeout, func() { cancel(errNoResponse) })
	limit := &attemptLimit{timer: timer, cancel: cancel, deadline: time.Now().Add(timeout), callDeadline: callDeadline}

	if stopping, ok := ctx.Value(stoppingKey{}).(context.Context); ok {
		limit.unlink = context.AfterFunc(stopping, func() {
			sleep(ctx, hurriedTimeout)
			cancel(errNoResponse)
		})
	}
	return ctx, limit
}

// Write counts a part of the response.
func (l *attemptLimit) Write(part []byte) (int, error) {
	if l.received += len(part); l.received >= progressBytes {
		l.received = 0
		if left := min(attemptTimeout, time.Until(l.callDeadline)); left > time.Until(l.deadline) {
			l.timer.Reset(left)
		}
	}
	return len(part), nil
}

func (l *attemptLimit) stop() {
	l.timer.Stop()
	l.cancel(nil)
	if l.unlink != nil {
		l.unlink()
	}
}
