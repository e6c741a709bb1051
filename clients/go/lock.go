package coracle

import (
	"context"
	"iter"
	"slices"
	"strings"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/wire"
)

// Lock gives one holder at a time access to a resource. It is not reentrant, and it also excludes other goroutines of
// the same client.
type Lock struct{ object }

// Lock returns a handle to a lock.
func (c *Client) Lock(name string) *Lock { return &Lock{object{c, "locks", name}} }

// Run acquires the lock, calls work and releases the lock. See [Lock.Acquire] and [Claim.Run].
func (l *Lock) Run(ctx context.Context, work func(ctx context.Context, fence Fence) error, options ...Option) error {
	claim, err := l.Acquire(ctx, options...)
	return run(ctx, claim, err, work)
}

// Acquire waits for the lock. The caller must release the claim. It takes [Wait], [TTL], [InSession], [Shared],
// [Within], [Owner] and [Note].
func (l *Lock) Acquire(ctx context.Context, options ...Option) (*Claim, error) {
	request := l.write("POST", "/acquire")
	s := applyOptions(request, options, "Wait TTL InSession Shared Within Owner Note Fence")
	return newBid(l.object, ErrLockHeld, "/release").acquire(ctx, request, s, l.family, l.name)
}

// Get returns the lock's holders and wait queue, or [ErrLockNotFound] if it has neither those nor settings.
func (l *Lock) Get(ctx context.Context) (*api.Lock, error) {
	return fetch[api.Lock](ctx, l.client, l.read(""))
}

// Watch streams the lock's state and changes. It takes [After] and [Heartbeat].
func (l *Lock) Watch(ctx context.Context, options ...Option) iter.Seq2[Update[api.Lock], error] {
	return watchObject[api.Lock](ctx, l.object, options)
}

// Configure changes the settings that are set in config, and keeps all others.
func (l *Lock) Configure(ctx context.Context, config api.LockConfigRequest) error {
	return l.ResetConfig(ctx, nil, config)
}

// ResetConfig is like [Lock.Configure], but first returns the named settings, such as "min_hold", to their
// defaults. "all" names every setting.
func (l *Lock) ResetConfig(ctx context.Context, names []string, config api.LockConfigRequest) error {
	return l.client.do(ctx, changeSettings(l.write("PUT", ""), names, config))
}

// Break ends every hold of the lock, including those of other clients. It takes [MaxToken].
func (l *Lock) Break(ctx context.Context, reason string, options ...Option) error {
	return l.client.do(ctx, withOptions(l.write("DELETE", "").Param("reason", reason), options, "MaxToken Fence"))
}

// Locks is a set of locks that are acquired atomically, so that two processes cannot deadlock with half of them each.
type Locks struct {
	client *Client
	items  []api.LockRef
}

// Locks returns a handle to a set of exclusive locks.
func (c *Client) Locks(names ...string) *Locks {
	return (&Locks{client: c}).with(api.ModeExclusive, names)
}

// AndShared returns a larger set, in which the given locks are acquired in shared mode.
func (l *Locks) AndShared(names ...string) *Locks { return l.with(api.ModeShared, names) }

func (l *Locks) with(mode api.Mode, names []string) *Locks {
	items := slices.Clone(l.items)
	for _, name := range names {
		items = append(items, api.LockRef{Name: name, Mode: mode})
	}
	return &Locks{l.client, items}
}

// Run acquires the locks, calls work and releases them. See [Locks.Acquire] and [Claim.Run].
func (l *Locks) Run(ctx context.Context, work func(ctx context.Context, fence Fence) error, options ...Option) error {
	claim, err := l.Acquire(ctx, options...)
	return run(ctx, claim, err, work)
}

// Acquire waits for all locks. They form one claim, which is lost if any of them is. It takes [Wait], [TTL],
// [InSession], [Within] and [Owner].
func (l *Locks) Acquire(ctx context.Context, options ...Option) (*Claim, error) {
	if len(l.items) == 0 {
		return nil, invalid("the set of locks is empty")
	}
	request := wire.Keyed("POST", "/v1/locks").JSON(api.AcquireMany{Items: l.items})
	s := applyOptions(request, options, "Wait TTL InSession Within Owner Fence")
	b := &bid{client: l.client, busy: ErrLockHeld}
	for _, item := range l.items {
		lock := l.client.Lock(item.Name)
		b.objects = append(b.objects, lock.label())
		b.releases = append(b.releases, lock.write("POST", "/release"))
	}
	b.label = strings.Join(b.objects, " with ")
	return b.acquire(ctx, request, s, "locks", "")
}
