package coracle

import (
	"context"
	"sync"
)

// localCopy is the lifecycle that a Mirror and a Resolver share: a goroutine keeps some data current.
type localCopy struct {
	running context.Context
	stop    context.CancelCauseFunc
	mu      sync.RWMutex
	changed chan struct{}
}

// start runs follow in the background, and waits for its first call of update.
func (l *localCopy) start(ctx context.Context, c *Client, what string, follow func(context.Context) error) error {
	l.running, l.stop = context.WithCancelCause(c.open)
	l.changed = make(chan struct{})
	loaded := l.changed

	c.tasks.start(func() {
		err := follow(l.running)
		if l.running.Err() == nil && loaded != l.Changed() {
			c.log.Warn("coracle: a local copy is no longer updated", "of", what, "error", err)
		}
		l.stop(err)
	})

	select {
	case <-loaded:
		return nil
	case <-l.running.Done():
		return l.Err()
	case <-ctx.Done():
		l.Close()
		return interrupted(ctx, "loading "+what)
	}
}

func (l *localCopy) update(change func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change()
	close(l.changed)
	l.changed = make(chan struct{})
}

// Changed returns a channel that is closed at the next change. Get it before you read, so that you miss none.
func (l *localCopy) Changed() <-chan struct{} {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.changed
}

// Done returns a channel that is closed when updates have stopped for good. An outage does not stop them, and neither
// does a 401 for credentials that can be replaced.
func (l *localCopy) Done() <-chan struct{} { return l.running.Done() }

// Err returns why updates have stopped, such as a revoked token, or nil. The last data remains readable.
func (l *localCopy) Err() error { return context.Cause(l.running) }

// Close stops the updates.
func (l *localCopy) Close() { l.stop(closed("the local copy is closed")) }
