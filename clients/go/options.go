package coracle

import (
	"cmp"
	"strings"
	"time"

	"coracle.invalid/client/api"
)

func param(name, param string, value any) Option {
	return option{name: name, param: param, value: value}
}

func setting(name string, set func(*settings)) Option { return option{name: name, set: set} }

// listParam sends values separated by commas, or nothing if there are none.
func listParam(name, parameter string, values []string) Option {
	if len(values) == 0 {
		return setting(name, func(*settings) {})
	}
	return param(name, parameter, strings.Join(values, ","))
}

// TTL sets a time to live. For a claim, membership or registration, which the client renews, it is how long that
// outlives a crashed process, 15 s by default. A message is deleted after it. A key gets a session with this TTL; for
// a fixed deadline, use [ExpiresIn].
func TTL(ttl time.Duration) Option { return setting("TTL", func(s *settings) { s.ttl = &ttl }) }

// InSession attaches a key, item, claim or worker to a session. Claims of one session share a hold, so they do not
// exclude each other. Without this option, each claim has its own session.
func InSession(session *Session) Option {
	return setting("InSession", func(s *settings) { s.session = cmp.Or(session, &Session{}) })
}

// Wait limits how long a call waits for a grant or condition. Wait(0) does not wait. Without it, a call that waits does
// so until its context is done.
func Wait(limit time.Duration) Option { return setting("Wait", func(s *settings) { s.wait = &limit }) }

// Owner names the client to those that inspect a claim, or a queue's messages in flight.
func Owner(name string) Option { return param("Owner", "owner", name) }

// Note describes a claim to clients that inspect it.
func Note(text string) Option { return param("Note", "note", text) }

// IdempotencyKey replaces the generated key of a send or publish. The cluster applies calls with the same key once, also
// from a restarted process, for as long as it remembers the key, which is an hour by default.
func IdempotencyKey(key string) Option {
	return setting("IdempotencyKey", func(s *settings) { s.ownKey = &key })
}

// MaxToken makes [Lock.Break] fail if any hold has a greater fencing token, so that a later holder is never affected.
func MaxToken(token int64) Option { return param("MaxToken", "max_token", token) }

// Shared acquires a lock together with other readers.
func Shared() Option { return param("Shared", "mode", "shared") }

// Permits sets how many permits of a semaphore to acquire. The default is 1.
func Permits(count int) Option { return param("Permits", "permits", count) }

// Capacity creates a semaphore with this many permits if it does not exist. All clients must pass the same number.
func Capacity(permits int) Option { return param("Capacity", "limit", permits) }

// Priority ranks a candidate (0 to 255) or a message in a priority queue (0 to 9). The highest goes first.
func Priority(priority int) Option { return param("Priority", "priority", priority) }

// SessionName labels a session for clients that inspect it.
func SessionName(name string) Option { return param("SessionName", "name", name) }

// LockDelay keeps a session's locks unavailable for this long after the session expires.
func LockDelay(delay time.Duration) Option {
	return param("LockDelay", "lock_delay", api.Duration(delay))
}

// KeepKeysOnExpiry keeps a session's keys when it ends, instead of deleting them.
func KeepKeysOnExpiry() Option { return param("KeepKeysOnExpiry", "on_expire", "release") }

// IfRevision makes a write fail with [ErrRevisionMismatch] unless the object was last modified at this revision.
func IfRevision(revision int64) Option { return param("IfRevision", "if_match", revision) }

// IfAbsent makes a write fail with [ErrRevisionMismatch] if the object exists.
func IfAbsent() Option { return param("IfAbsent", "if_none_match", "*") }

// KeepSession leaves an overwritten key attached to its session. If it has neither, [ExpiresIn] or
// [ExpiresAt] applies. By default, the key becomes permanent.
func KeepSession() Option { return param("KeepSession", "keep_session", true) }

// ExpiresIn deletes a key after this time, from a second to 100 years. Unlike a [TTL], the deadline survives a failover
// unchanged.
func ExpiresIn(after time.Duration) Option {
	return param("ExpiresIn", "expires_in", api.Duration(after))
}

// ExpiresAt deletes a key at this time, which must be in the future.
func ExpiresAt(at time.Time) Option {
	// The server counts milliseconds, and a key must not expire early.
	return param("ExpiresAt", "expires_at", at.Add(time.Millisecond-1).UTC().Truncate(time.Millisecond))
}

// KeepExpiry leaves an overwritten key its deadline or session. By default, the key becomes permanent.
func KeepExpiry() Option { return param("KeepExpiry", "keep_expiry", true) }

// ReturnPrevious includes the replaced or deleted entry in the result.
func ReturnPrevious() Option { return param("ReturnPrevious", "return", "previous") }

// Prefix selects the keys or names that start with prefix.
func Prefix(prefix string) Option { return param("Prefix", "prefix", prefix) }

// Contains selects the keys or messages that contain text, ignoring case. It searches a message's value, IDs, group,
// headers and failure reason.
func Contains(text string) Option { return param("Contains", "contains", text) }

// Families selects resource types, such as "locks" and "kv". The default is all.
func Families(families ...string) Option { return listParam("Families", "family", families) }

// ObjectName selects the object with exactly this name: the key for "kv", or the ID for "sessions".
func ObjectName(name string) Option { return param("ObjectName", "name", name) }

// EventItem selects the events of one message, instance, member or subscription.
func EventItem(item string) Option { return param("EventItem", "item", item) }

// Ops selects the events of these operations, such as "acquired" and "broken". The default is all.
func Ops(ops ...string) Option { return listParam("Ops", "op", ops) }

// Principal selects the changes that this user or token made, such as "user:ann".
func Principal(principal string) Option { return param("Principal", "principal", principal) }

// Interval sets the shortest time between two reports of changed names, 500 ms by default.
func Interval(interval time.Duration) Option { return param("Interval", "interval", interval) }

// Key selects one key to watch.
func Key(key string) Option { return param("Key", "key", key) }

// Start selects the keys from this one on.
func Start(key string) Option { return param("Start", "start", key) }

// End selects the keys before this one.
func End(key string) Option { return param("End", "end", key) }

// KeysOnly omits the values from a list.
func KeysOnly() Option { return param("KeysOnly", "keys_only", true) }

// Descending lists keys from the highest to the lowest.
func Descending() Option { return param("Descending", "order", "desc") }

// AtRevision reads the state as of a past revision.
func AtRevision(revision int64) Option { return param("AtRevision", "revision", revision) }

// Stale reads the node's local state, which works without a cluster leader.
func Stale() Option { return param("Stale", "consistency", "stale") }

// After starts a watch after a revision, without a snapshot, or a topic stream after a position.
func After(position int64) Option { return setting("After", func(s *settings) { s.after = &position }) }

// Heartbeat sets how often a quiet stream is confirmed, 5 s by default. After 2.5 intervals of silence, it reconnects.
func Heartbeat(interval time.Duration) Option {
	return setting("Heartbeat", func(s *settings) { s.heartbeat = interval })
}

// FromFirst starts a topic stream at the oldest retained message.
func FromFirst() Option { return param("FromFirst", "from", "first") }

// FromLast starts a topic stream at the newest message.
func FromLast() Option { return param("FromLast", "from", "last") }

// FromTime starts a topic stream at the first message that was published at or after the given time.
func FromTime(at time.Time) Option {
	return param("FromTime", "from", at.UTC().Truncate(time.Millisecond))
}

// Min makes an addition fail with [ErrOutOfRange] if the counter would fall below the bound.
func Min(bound int64) Option { return param("Min", "min", bound) }

// Max makes an addition fail with [ErrOutOfRange] if the counter would exceed the bound.
func Max(bound int64) Option { return param("Max", "max", bound) }

// Burst sets the number of tokens in a rate limit's full bucket. The default is the count of its rate.
func Burst(tokens int64) Option { return param("Burst", "burst", tokens) }

// Tokens sets how many tokens to take from a rate limit, at most its burst. The default is 1.
func Tokens(count int64) Option { return param("Tokens", "tokens", count) }

// Header adds a header to a message. In a queue, it can be any text. A topic's header names are limited to lower-case
// letters, digits and dashes.
func Header(name, value string) Option {
	return setting("Header", func(s *settings) {
		if s.headers == nil {
			s.headers = map[string]string{}
		}
		s.headers[name] = value
	})
}

// Delay postpones a message's first delivery.
func Delay(delay time.Duration) Option { return param("Delay", "delay", api.Duration(delay)) }

// MessageGroup puts a message in a group, whose messages are delivered in order, by default one at a time. In
// [Queue.Messages], it selects that group.
func MessageGroup(group string) Option { return param("MessageGroup", "group", group) }

// DedupID makes a queue treat later messages with the same ID as duplicates, by default within its dedup_window.
// [Queue.Messages] lists only the messages with this ID.
func DedupID(id string) Option { return param("DedupID", "dedup_id", id) }

// Replace makes a message replace those with the same [DedupID] that wait, also for a retry, instead of counting as
// a duplicate.
func Replace() Option { return param("Replace", "replace", true) }

// ItemID identifies an item in a barrier queue. Each ID counts once per generation. Together with [Generation], it makes
// the item safe to resend at any time.
func ItemID(id string) Option { return param("ItemID", "id", id) }

// MessageKey sets the key of a published message, which max_per_key and filters use.
func MessageKey(key string) Option { return param("MessageKey", "key", key) }

// ExpectLastSeq makes a publish fail with [ErrSeqMismatch] unless this is the topic's last sequence number.
func ExpectLastSeq(seq int64) Option { return param("ExpectLastSeq", "expect_last_seq", seq) }

// InState lists only a queue's messages in one state: ready, delayed, blocked, in_flight, held or dead.
func InState(state string) Option { return param("InState", "state", state) }

// MessageID lists only the message with this ID, or the dead letter that had it in its original queue.
func MessageID(id string) Option { return param("MessageID", "id", id) }

// Preview cuts each listed value to this many bytes, and marks such a message as Truncated.
func Preview(bytes int) Option { return param("Preview", "preview", bytes) }

// ToQueue moves dead letters to this queue instead of their original one.
func ToQueue(name string) Option { return param("ToQueue", "to", name) }

// Generation names a generation of a barrier queue, from 1. [Queue.Messages] lists only its items. A sent item never
// enters another one: it counts as a duplicate, or the send fails with [ErrGenerationMismatch].
func Generation(generation int64) Option { return param("Generation", "generation", generation) }

// OnBreak decides what [Queue.BreakGeneration] does with the items: "carry_over", "dead_letter" or "drop". The default
// is the queue's setting.
func OnBreak(action string) Option { return param("OnBreak", "items", action) }

// Concurrency sets how many handlers a worker runs at once. The default is 1.
func Concurrency(handlers int) Option {
	return setting("Concurrency", func(s *settings) { s.concurrency = handlers })
}

// Visibility sets how soon the messages of a crashed worker are delivered again. To limit how long a handler may
// run, use [TimeLimit]. The default is the setting of the queue or subscription when the worker starts.
func Visibility(timeout time.Duration) Option {
	return setting("Visibility", func(s *settings) { s.visibility = &timeout })
}

// TimeLimit is the deadline of each handler's context. When it has passed, the worker logs a warning and stops renewing
// the delivery. An error from the handler then counts as a failure, and if the handler keeps running, the delivery
// times out. The default, 0, is no limit.
func TimeLimit(limit time.Duration) Option {
	return setting("TimeLimit", func(s *settings) { s.timeLimit = limit })
}

// ShutdownGrace lets running handlers continue for this long after the worker's context is done. The default is 0.
func ShutdownGrace(grace time.Duration) Option {
	return setting("ShutdownGrace", func(s *settings) { s.grace = grace })
}

// OnGap is called when retention has removed messages that a subscription had not delivered. By default, that is logged.
func OnGap(handle func(api.Gap)) Option {
	return setting("OnGap", func(s *settings) { s.onGap = handle })
}

// Linger sets how long [Registration.Deregister] waits for callers to learn of it. The default is 1 s.
func Linger(linger time.Duration) Option {
	return setting("Linger", func(s *settings) { s.linger = linger })
}

// StandBy keeps a [Registration] from ending when another process registers the same ID. It registers again once that
// instance is gone. An instance with the default ID always does this.
func StandBy() Option {
	return setting("StandBy", func(s *settings) { s.standsBy = true })
}

// Tag selects the instances that have this tag. It can be repeated.
func Tag(tag string) Option { return param("Tag", "tag", tag) }

// Meta selects the instances whose metadata has this entry.
func Meta(name, value string) Option { return param("Meta", "meta."+name, value) }

// Zone selects the instances in this zone.
func Zone(zone string) Option { return param("Zone", "zone", zone) }

// InstanceVersion selects the instances with this version.
func InstanceVersion(version string) Option { return param("InstanceVersion", "version", version) }
