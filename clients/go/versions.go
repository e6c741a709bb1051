package coracle

import (
	"context"
	"iter"
	"time"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/wire"
)

const versionPoliciesPath = "/v1/versions/policies"

// Comment is stored with the versions that a write creates under a versioned prefix.
func Comment(text string) Option { return param("Comment", "comment", text) }

// KeepVersions sets the number of versions per key, including the current one. The default is 20.
func KeepVersions(count int) Option { return param("KeepVersions", "keep", count) }

// KeepDeleted sets how long a deleted key keeps its versions. The default is 30 days.
func KeepDeleted(period time.Duration) Option {
	return param("KeepDeleted", "keep_deleted", api.Duration(period))
}

// ToRevision makes a diff compare with this revision instead of the latest.
func ToRevision(revision int64) Option { return param("ToRevision", "to", revision) }

// IfUnchangedSince makes a rollback fail with [ErrRevisionMismatch] if a selected key has changed after this revision,
// such as the To of a diff.
func IfUnchangedSince(revision int64) Option {
	return param("IfUnchangedSince", "if_unchanged_since", revision)
}

// SetVersionPolicy makes the keys under prefix keep their last versions, or changes the prefix's policy. It takes
// [KeepVersions] and [KeepDeleted], and keeps the value of one that it is not given.
func (kv *KV) SetVersionPolicy(ctx context.Context, prefix string, options ...Option) (*api.VersionPolicy, error) {
	request := wire.Keyed("PUT", versionPoliciesPath).Param("prefix", prefix).Param("merge", true)
	return fetch[api.VersionPolicy](ctx, kv.client, withOptions(request, options, "KeepVersions KeepDeleted Fence"))
}

// VersionPolicies lists the versioned prefixes that the caller may read.
func (kv *KV) VersionPolicies(ctx context.Context) ([]api.VersionPolicy, error) {
	policies, err := fetch[api.VersionPolicies](ctx, kv.client, wire.New("GET", versionPoliciesPath))
	if err != nil {
		return nil, err
	}
	return policies.Items, nil
}

// DeleteVersionPolicy stops keeping versions under prefix, and removes them. The keys stay. The result counts 0 if
// there was no policy.
func (kv *KV) DeleteVersionPolicy(ctx context.Context, prefix string) (*api.Deleted, error) {
	return fetch[api.Deleted](ctx, kv.client, wire.Keyed("DELETE", versionPoliciesPath).Param("prefix", prefix))
}

// Versions is a handle to the versions of one key or prefix, which must lie within one versioned prefix.
type Versions struct {
	client *Client
	// parameter is "key" or "prefix".
	parameter, name string
}

// Versions returns a handle to the versions of one key.
func (kv *KV) Versions(key string) *Versions { return &Versions{kv.client, "key", key} }

// PrefixVersions returns a handle to the versions of all keys that start with prefix.
func (kv *KV) PrefixVersions(prefix string) *Versions { return &Versions{kv.client, "prefix", prefix} }

// List yields the versions, newest first. A deletion has no Entry. An error is the last element. It takes [AtRevision],
// [KeysOnly] and [Stale].
func (v *Versions) List(ctx context.Context, options ...Option) iter.Seq2[api.KeyVersion, error] {
	request := wire.New("GET", "/v1/versions").Param(v.parameter, v.name)
	return pages[api.KeyVersion](ctx, v.client, withOptions(request, options, "AtRevision KeysOnly Stale"))
}

// Diff returns all keys that differ between revision from and now, or fails with [ErrCompacted] if a needed version is
// gone. It takes [ToRevision] and [Stale].
func (v *Versions) Diff(ctx context.Context, from int64, options ...Option) (*api.KeyDiff, error) {
	request := wire.New("GET", "/v1/versions/diff").Param(v.parameter, v.name).Param("from", from).Param("limit", 1000)
	withOptions(request, options, "ToRevision Stale")
	var items []api.KeyDifference
	for next := request; ; {
		page, err := fetch[api.KeyDiff](ctx, v.client, next)
		if err != nil {
			return nil, err
		}
		if items = append(items, page.Items...); page.NextCursor == "" {
			page.Items = items
			return page, nil
		}
		next = request.WithCursor(page.NextCursor)
	}
}

// Rollback restores the state at revision atomically, which also deletes the keys that were created since. It fails with
// [ErrCompacted] if a needed version is gone. It takes [IfUnchangedSince] and [Comment].
func (v *Versions) Rollback(ctx context.Context, revision int64, options ...Option) (*api.RolledBack, error) {
	request := wire.Keyed("POST", "/v1/versions/rollback").Param(v.parameter, v.name).Param("revision", revision)
	return fetch[api.RolledBack](ctx, v.client, withOptions(request, options, "IfUnchangedSince Comment Fence"))
}

// Purge removes all versions except the current ones. The result counts them.
func (v *Versions) Purge(ctx context.Context) (*api.Deleted, error) {
	return fetch[api.Deleted](ctx, v.client, wire.Keyed("DELETE", "/v1/versions").Param(v.parameter, v.name))
}
