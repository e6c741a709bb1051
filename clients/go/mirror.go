package coracle

import (
	"cmp"
	"context"
	"maps"
	"sync/atomic"

	"coracle.invalid/client/api"
)

// Mirror is a local copy of the keys under a prefix that stays current, and stays readable during an outage. It always
// shows the state at one revision. It is safe for concurrent use. Do not modify the bytes of its values.
type Mirror struct {
	localCopy
	entries  map[string]api.Entry
	revision int64
	// isCurrent is false from an outage or a gap until the watch has caught up.
	isCurrent atomic.Bool
}

// Mirror loads the keys under prefix and follows their changes until the mirror or the client is closed.
func (kv *KV) Mirror(ctx context.Context, prefix string) (*Mirror, error) {
	m := &Mirror{}
	what := "the keys under " + prefix
	err := m.start(ctx, kv.client, what, func(ctx context.Context) error { return m.follow(ctx, kv, prefix) })
	if err != nil {
		return nil, err
	}
	return m, nil
}

// follow watches the keys, and starts over whenever a watch ends with credentials that may still be replaced.
func (m *Mirror) follow(ctx context.Context, kv *KV, prefix string) error {
	for isStale := false; ; {
		for update, err := range kv.Watch(ctx, Prefix(prefix)) {
			if err != nil && (m.entries == nil || !kv.client.transport.copyOutlasts(err)) {
				return err
			}
			cause := cmp.Or(err, update.Cause)
			if cause != nil && !isStale {
				kv.client.log.Warn("coracle: a mirror cannot be updated, and keeps trying", "prefix", prefix, "error", cause)
			}
			isStale = cause != nil
			m.isCurrent.Store(cause == nil && update.Type != UpdateGap)
			if update.Type == UpdateSnapshot || update.Type == UpdateChange {
				m.update(func() { m.apply(update) })
			}
		}
		sleep(ctx, rotationPoll)
	}
}

func (m *Mirror) apply(update Update[api.Entry]) {
	m.revision = update.Revision
	if update.Type == UpdateSnapshot {
		m.entries = make(map[string]api.Entry, len(update.Items))
	}
	for _, entry := range update.Items {
		m.entries[entry.Key] = entry
	}

	for _, event := range update.Events {
		switch event.Op {
		case "put":
			created := update.Revision
			if previous, exists := m.entries[event.Key]; exists {
				created = previous.CreateRevision
			}
			m.entries[event.Key] = api.Entry{
				Key: event.Key, Value: event.Value, Session: event.Session, ExpiresAt: event.ExpiresAt,
				CreateRevision: created, ModRevision: update.Revision, Version: event.Version,
			}
		case "delete":
			delete(m.entries, event.Key)
		}
	}
}

// IsConnected returns false while the copy may be out of date: during an outage, and once updates have stopped.
func (m *Mirror) IsConnected() bool { return m.isCurrent.Load() && m.Err() == nil }

// Get returns the entry with the given full key, and whether it exists.
func (m *Mirror) Get(key string) (api.Entry, bool) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	entry, exists := m.entries[key]
	return entry, exists
}

// Snapshot returns a copy of all entries by full key, and the revision of the last change to them.
func (m *Mirror) Snapshot() (map[string]api.Entry, int64) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return maps.Clone(m.entries), m.revision
}
