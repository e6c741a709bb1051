package coracle

import (
	"context"
	"iter"

	"coracle.invalid/client/api"
)

// Counter is an integer within ±(2^53 − 1) that clients add to atomically. It is 0 until it is written.
type Counter struct{ object }

// Counter returns a handle to a counter.
func (c *Client) Counter(name string) *Counter { return &Counter{object{c, "counters", name}} }

// Add adds delta. The numbers from Previous+1 to Value belong to this caller alone. It takes [Min] and [Max].
func (c *Counter) Add(ctx context.Context, delta int64, options ...Option) (*api.Counted, error) {
	request := withOptions(c.write("POST", "/add").Param("delta", delta), options, "Min Max Fence")
	return fetch[api.Counted](ctx, c.client, request)
}

// Get returns the counter's value and the revision of its last change.
func (c *Counter) Get(ctx context.Context) (*api.Counter, error) {
	return fetch[api.Counter](ctx, c.client, c.read(""))
}

// Set replaces the value. It takes [IfRevision] and [IfAbsent].
func (c *Counter) Set(ctx context.Context, value int64, options ...Option) (*api.Counted, error) {
	request := withOptions(c.write("PUT", "").JSON(value), options, "IfRevision IfAbsent Fence")
	return fetch[api.Counted](ctx, c.client, request)
}

// Watch streams the counter's value and changes. It takes [After] and [Heartbeat].
func (c *Counter) Watch(ctx context.Context, options ...Option) iter.Seq2[Update[api.Counter], error] {
	return watchObject[api.Counter](ctx, c.object, options)
}

// Delete resets the counter to 0. It takes [IfRevision].
func (c *Counter) Delete(ctx context.Context, options ...Option) error {
	return c.client.do(ctx, withOptions(c.write("DELETE", ""), options, "IfRevision Fence"))
}
