package coracle

import (
	"context"
	"iter"
	"slices"

	"coracle.invalid/client/api"
)

// RateLimit is a token bucket that all clients share.
type RateLimit struct {
	object
	rate    string
	options []Option
}

// Rate returns a handle to a rate limit that refills at a rate such as "100/1m". It takes [Burst].
func (c *Client) Rate(name, rate string, options ...Option) *RateLimit {
	return &RateLimit{object{c, "rates", name}, rate, slices.Clone(options)}
}

// Take takes one token, or the number in [Tokens]. A denied take is not an error, so check the result's Allowed.
//
// It waits only with a [Wait], of at most 10 minutes, and callers are then served in arrival order. If the tokens would
// not arrive in that time, the take is denied at once. A wait that ctx ends spends its tokens.
func (r *RateLimit) Take(ctx context.Context, options ...Option) (*api.RateTaken, error) {
	request := withOptions(r.write("POST", "/take").Param("rate", r.rate), r.options, "Burst")
	// The wait is not split into steps, because the server decides by its whole length.
	return fetch[api.RateTaken](ctx, r.client, withOptions(request, options, "Tokens Wait Fence"))
}

// Get returns the bucket without taking a token. It fails with [ErrRateNotFound] once the bucket has refilled.
func (r *RateLimit) Get(ctx context.Context) (*api.RateLimit, error) {
	return fetch[api.RateLimit](ctx, r.client, r.read(""))
}

// Watch streams the bucket's state and changes. It takes [After] and [Heartbeat].
func (r *RateLimit) Watch(ctx context.Context, options ...Option) iter.Seq2[Update[api.RateLimit], error] {
	return watchObject[api.RateLimit](ctx, r.object, options)
}

// Reset refills the bucket.
func (r *RateLimit) Reset(ctx context.Context, options ...Option) error {
	return r.client.do(ctx, withOptions(r.write("DELETE", ""), options, "Fence"))
}
