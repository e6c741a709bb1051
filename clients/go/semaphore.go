package coracle

import (
	"context"
	"iter"

	"coracle.invalid/client/api"
)

// Semaphore limits concurrent access with a fixed number of permits, which are granted in order of arrival.
type Semaphore struct{ object }

// Semaphore returns a handle to a semaphore.
func (c *Client) Semaphore(name string) *Semaphore { return &Semaphore{object{c, "semaphores", name}} }

// Run acquires permits, calls work and releases them. See [Semaphore.Acquire] and [Claim.Run].
func (s *Semaphore) Run(
	ctx context.Context, work func(ctx context.Context, fence Fence) error, options ...Option,
) error {
	claim, err := s.Acquire(ctx, options...)
	return run(ctx, claim, err, work)
}

// Acquire waits for permits. The caller must release the claim. It takes [Permits], [Capacity], [Wait], [TTL],
// [InSession], [Owner] and [Note].
func (s *Semaphore) Acquire(ctx context.Context, options ...Option) (*Claim, error) {
	request := s.write("POST", "/acquire")
	settings := applyOptions(request, options, "Permits Capacity Wait TTL InSession Owner Note Fence")
	return newBid(s.object, ErrPermitsExhausted, "/release").acquire(ctx, request, settings, s.family, s.name)
}

// SetCapacity sets the number of permits permanently. Lowering it revokes none.
func (s *Semaphore) SetCapacity(ctx context.Context, permits int) error {
	return s.client.do(ctx, s.write("PUT", "").JSON(map[string]int{"limit": permits}))
}

// Get returns the semaphore's capacity, holders and wait queue.
func (s *Semaphore) Get(ctx context.Context) (*api.Semaphore, error) {
	return fetch[api.Semaphore](ctx, s.client, s.read(""))
}

// Watch streams the semaphore's state and changes. It takes [After] and [Heartbeat].
func (s *Semaphore) Watch(ctx context.Context, options ...Option) iter.Seq2[Update[api.Semaphore], error] {
	return watchObject[api.Semaphore](ctx, s.object, options)
}

// Break ends every hold, and removes the capacity once there are no waiters.
func (s *Semaphore) Break(ctx context.Context, reason string) error {
	return s.client.do(ctx, s.write("DELETE", "").Param("reason", reason))
}
