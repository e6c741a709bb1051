package coracle

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"
	"strconv"
	"strings"
	"time"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/wire"
)

const versionHeader = "Coracle-Version"

// KV is the key-value store. A key is any bytes.
type KV struct{ client *Client }

// KV returns a handle to the key-value store.
func (c *Client) KV() *KV { return &KV{c} }

// keyRequest puts the key in the path, unless a URL library or proxy would change it there.
func keyRequest(method, key string) *wire.Request {
	request := wire.New(method, "/v1/kv")
	request.IsKeyed = !request.IsRead()
	if key == "" {
		return request.Fail("the key is empty")
	}
	segments := strings.Split(key, "/")
	if slices.ContainsFunc(segments, func(s string) bool { return s == "" || s == "." || s == ".." }) {
		return request.Param("key", key)
	}
	for _, segment := range segments {
		request.Path += "/" + wire.Escape(segment)
	}
	return request
}

// Get reads a key, or fails with [ErrKeyNotFound]. It takes [AtRevision] and [Stale].
func (kv *KV) Get(ctx context.Context, key string, options ...Option) (*api.Entry, error) {
	request := keyRequest("GET", key)
	request.IsRawRead = true
	response, err := kv.client.send(ctx, withOptions(request, options, "AtRevision Stale"))
	if err != nil {
		return nil, err
	}
	return entryOf(key, response)
}

// entryOf returns the entry whose value is the body of a response, and whose metadata is in the headers.
func entryOf(key string, r *response) (*api.Entry, error) {
	entry := &api.Entry{Key: key, Session: r.header.Get("Coracle-Session")}
	entry.Value = Value{Bytes: r.body, ContentType: r.header.Get("Content-Type")}

	var errs [4]error
	// A proxy may remove or change the ETag.
	modRevision := cmp.Or(r.header.Get("Coracle-Mod-Revision"), strings.Trim(r.header.Get("ETag"), `W/"`))
	entry.ModRevision, errs[0] = strconv.ParseInt(modRevision, 10, 64)
	entry.CreateRevision, errs[1] = strconv.ParseInt(r.header.Get("Coracle-Create-Revision"), 10, 64)
	entry.Version, errs[2] = strconv.ParseInt(r.header.Get(versionHeader), 10, 64)
	if expiresAt := r.header.Get("Coracle-Expires-At"); expiresAt != "" {
		entry.ExpiresAt, errs[3] = time.Parse(time.RFC3339, expiresAt)
	}

	if err := errors.Join(errs[:]...); err != nil {
		return nil, &ProtocolError{newBase(ErrProtocol, err,
			"the response to %v lacks the headers of a key: check the URL and any proxy", r.request)}
	}
	return entry, nil
}

// Put writes a key. It takes [IfRevision], [IfAbsent], [ExpiresIn], [ExpiresAt], [KeepExpiry], [TTL], [InSession],
// [KeepSession], [ReturnPrevious] and [Comment].
func (kv *KV) Put(ctx context.Context, key string, value Value, options ...Option) (*api.Put, error) {
	request := keyRequest("PUT", key).Raw(value.Bytes, value.ContentType)
	const accepted = "IfRevision IfAbsent ExpiresIn ExpiresAt KeepExpiry TTL InSession KeepSession ReturnPrevious Comment Fence"
	return fetch[api.Put](ctx, kv.client, withOptions(request, options, accepted))
}

// Expire gives a key a new deadline and keeps its value, or fails with [ErrKeyNotFound]. The deadline is [ExpiresIn] or
// [ExpiresAt], and replaces the key's session, if any. It takes [IfRevision], [ReturnPrevious] and [Comment].
func (kv *KV) Expire(ctx context.Context, key string, deadline Option, options ...Option) (*api.Put, error) {
	request := withOptions(keyRequest("PUT", key), []Option{deadline}, "ExpiresIn ExpiresAt")
	return kv.keepValue(ctx, request, options)
}

// Persist makes a key permanent and keeps its value, or fails with [ErrKeyNotFound]. It takes [IfRevision],
// [ReturnPrevious] and [Comment].
func (kv *KV) Persist(ctx context.Context, key string, options ...Option) (*api.Put, error) {
	return kv.keepValue(ctx, keyRequest("PUT", key), options)
}

func (kv *KV) keepValue(ctx context.Context, request *wire.Request, options []Option) (*api.Put, error) {
	withOptions(request.Param("keep_value", true), options, "IfRevision ReturnPrevious Comment Fence")
	return fetch[api.Put](ctx, kv.client, request)
}

// Append writes a new key that consists of prefix and 20 digits. Such keys sort in the order of their writes. It takes
// [ExpiresIn], [ExpiresAt], [TTL], [InSession] and [Comment].
func (kv *KV) Append(ctx context.Context, prefix string, value Value, options ...Option) (*api.Put, error) {
	request := keyRequest("POST", prefix).Raw(value.Bytes, value.ContentType)
	return fetch[api.Put](ctx, kv.client, withOptions(request, options, "ExpiresIn ExpiresAt TTL InSession Comment Fence"))
}

// Delete deletes a key. The result counts 0 if it did not exist. It takes [IfRevision], [ReturnPrevious] and [Comment].
func (kv *KV) Delete(ctx context.Context, key string, options ...Option) (*api.Deleted, error) {
	request := withOptions(keyRequest("DELETE", key), options, "IfRevision ReturnPrevious Comment Fence")
	return fetch[api.Deleted](ctx, kv.client, request)
}

// DeletePrefix deletes the keys that start with prefix, which must not be empty. Unlike [Txn.DeletePrefix], it has no
// limit and is not atomic. It takes [Comment].
func (kv *KV) DeletePrefix(ctx context.Context, prefix string, options ...Option) (*api.Deleted, error) {
	request := withOptions(wire.Keyed("DELETE", "/v1/kv").Param("prefix", prefix), options, "Comment Fence")
	return fetch[api.Deleted](ctx, kv.client, request)
}

// List yields keys in order, all as of one revision. An error is the last element. It takes [Prefix], [Start], [End],
// [Contains], [KeysOnly], [Descending], [AtRevision] and [Stale].
func (kv *KV) List(ctx context.Context, options ...Option) iter.Seq2[api.Entry, error] {
	const accepted = "Prefix Start End Contains KeysOnly Descending AtRevision Stale"
	return pages[api.Entry](ctx, kv.client, withOptions(wire.New("GET", "/v1/kv"), options, accepted))
}

// Count returns the number of keys. It takes [Prefix], [Start], [End], [Contains], [AtRevision] and [Stale].
func (kv *KV) Count(ctx context.Context, options ...Option) (int64, error) {
	request := wire.New("GET", "/v1/kv").Param("count_only", true)
	withOptions(request, options, "Prefix Start End Contains AtRevision Stale")
	for total, next := int64(0), request; ; {
		page, err := fetch[api.KVList](ctx, kv.client, next)
		if err != nil {
			return 0, err
		}
		if total += page.Count; page.NextCursor == "" {
			return total, nil
		}
		next = request.WithCursor(page.NextCursor)
	}
}

// Watch streams a snapshot of the selected keys, then every change. It takes [Prefix], [Key], [Start], [End], [After]
// and [Heartbeat]. See [Update].
func (kv *KV) Watch(ctx context.Context, options ...Option) iter.Seq2[Update[api.Entry], error] {
	request := wire.New("GET", "/v1/kv")
	return watch[api.Entry](ctx, kv.client, request, applyOptions(request, options, "Prefix Key Start End After Heartbeat"))
}
