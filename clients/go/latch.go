package coracle

import (
	"context"
	"iter"

	"coracle.invalid/client/api"
)

// Latch is a one-time countdown that releases all waiters when it reaches zero.
type Latch struct{ object }

// Latch returns a handle to a latch.
func (c *Client) Latch(name string) *Latch { return &Latch{object{c, "latches", name}} }

// Create creates the latch with a count or with members. It does nothing if the latch exists with the same settings.
func (l *Latch) Create(ctx context.Context, config api.LatchConfig) error {
	return l.client.do(ctx, l.write("PUT", "").JSON(config))
}

// CountDown counts the latch down. Each id counts only once.
func (l *Latch) CountDown(ctx context.Context, id string, options ...Option) (*api.CountedDown, error) {
	request := withOptions(l.write("POST", "/count_down").Param("id", id), options, "Fence")
	return fetch[api.CountedDown](ctx, l.client, request)
}

// Wait waits until the latch is open, even if it does not exist yet. It takes [Wait].
func (l *Latch) Wait(ctx context.Context, options ...Option) error {
	return awaitOpen(ctx, l.object, options, ErrLatchClosed, ErrLatchNotFound, nil)
}

// Get returns the latch with the members that have not counted down.
func (l *Latch) Get(ctx context.Context) (*api.Latch, error) {
	return fetch[api.Latch](ctx, l.client, l.read(""))
}

// Watch streams the latch's state and changes. It takes [After] and [Heartbeat].
func (l *Latch) Watch(ctx context.Context, options ...Option) iter.Seq2[Update[api.Latch], error] {
	return watchObject[api.Latch](ctx, l.object, options)
}

// Delete deletes the latch.
func (l *Latch) Delete(ctx context.Context) error { return l.client.do(ctx, l.write("DELETE", "")) }
