package coracle

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"
)

// taskGroup counts the client's goroutines. Unlike a sync.WaitGroup, it lets one start while Close is waiting.
type taskGroup struct {
	mu      sync.Mutex
	running int
	idle    chan struct{}
}

func (g *taskGroup) start(task func()) {
	finish := g.enter()
	go func() {
		defer finish()
		task()
	}()
}

// enter counts the calling goroutine until it calls finish.
func (g *taskGroup) enter() (finish func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.running++; g.running == 1 {
		g.idle = make(chan struct{})
	}
	return g.finish
}

func (g *taskGroup) finish() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.running--; g.running == 0 {
		close(g.idle)
	}
}

// wait reports whether all goroutines ended within the timeout.
func (g *taskGroup) wait(timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return g.waitUntil(ctx)
}

// waitUntil reports whether all goroutines ended before ctx was done.
func (g *taskGroup) waitUntil(ctx context.Context) bool {
	g.mu.Lock()
	idle, running := g.idle, g.running
	g.mu.Unlock()
	if running == 0 {
		return true
	}
	select {
	case <-idle:
		return true
	case <-ctx.Done():
		return false
	}
}

// outcome is the result of background work that a caller may stop waiting for.
type outcome struct {
	done chan struct{}
	err  error
}

func newOutcome() *outcome { return &outcome{done: make(chan struct{})} }

func (o *outcome) set(err error) {
	o.err = err
	close(o.done)
}

// wait returns the result. If ctx is done first, the work continues, so the effect is unknown.
func (o *outcome) wait(ctx context.Context, what string) error {
	select {
	case <-o.done:
		return o.err
	case <-ctx.Done():
		err := interrupted(ctx, what)
		err.setUnknown(true)
		return err
	}
}

// either returns a context with the values of ctx that is also canceled, with the same cause, when other is.
func either(ctx, other context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	if other.Err() != nil {
		cancel(context.Cause(other))
	}
	stop := context.AfterFunc(other, func() { cancel(context.Cause(other)) })
	return ctx, func() {
		stop()
		cancel(nil)
	}
}

// outlasting returns a child of parent that is canceled some time after trigger is done.
func outlasting(parent, trigger context.Context, extra time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	stop := context.AfterFunc(trigger, func() {
		sleep(ctx, extra)
		cancel(context.Cause(trigger))
	})
	return ctx, func() {
		stop()
		cancel(nil)
	}
}

// sleep returns false if ctx is done before the duration has passed.
func sleep(ctx context.Context, duration time.Duration) bool {
	select {
	case <-time.After(duration):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// signal wakes a goroutine through a channel with capacity 1.
func signal(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}

// backoff yields random delays below a limit that doubles from 50 ms to 5 s.
type backoff struct{ failures int }

func (b *backoff) next() time.Duration {
	limit := min(50*time.Millisecond<<min(b.failures, 7), 5*time.Second)
	b.failures++
	return rand.N(limit)
}

// after returns the next delay, which is at least the Retry-After of the response that caused err.
func (b *backoff) after(err error) time.Duration {
	delay := b.next()
	if isRejection(err) {
		delay = rotationPoll
	}
	return max(delay, retryAfter(err))
}
