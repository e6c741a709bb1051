package coracle

import (
	"context"
	"unicode/utf8"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/wire"
)

// Condition is one comparison in a transaction.
type Condition struct{ fields []map[string]any }

func condition(fields map[string]any) Condition { return Condition{[]map[string]any{fields}} }

// withBytes adds a key or prefix, in base64 if JSON cannot hold it.
func withBytes(fields map[string]any, name, bytes string) map[string]any {
	if utf8.ValidString(bytes) {
		fields[name] = bytes
	} else {
		fields[name+"_base64"] = []byte(bytes)
	}
	return fields
}

// KeyExists is true if the key exists.
func KeyExists(key string) Condition {
	return condition(withBytes(map[string]any{"exists": true}, "key", key))
}

// KeyAbsent is true if the key does not exist.
func KeyAbsent(key string) Condition {
	return condition(withBytes(map[string]any{"exists": false}, "key", key))
}

// KeyRevision compares the revision at which a key was last modified, which is 0 if it does not exist.
func KeyRevision(key string, is api.Comparison, revision int64) Condition {
	return condition(withBytes(map[string]any{"is": is, "mod_revision": revision}, "key", key))
}

// KeyValue compares a key's value byte for byte.
func KeyValue(key string, is api.Comparison, value Value) Condition {
	return condition(withBytes(map[string]any{"is": is, "value_base64": append([]byte{}, value.Bytes...)}, "key", key))
}

// CounterValue compares a counter's value.
func CounterValue(name string, is api.Comparison, value int64) Condition {
	return condition(map[string]any{"counter": name, "is": is, "value": value})
}

// SessionAlive is true if the session with this ID has not ended.
func SessionAlive(id string) Condition { return condition(map[string]any{"session": id}) }

// Held is true while the claim is held.
func Held(fence Fence) (c Condition) {
	for _, h := range fence.holds {
		c.fields = append(c.fields, map[string]any{"held": h.family + "/" + h.name, "token": h.token})
	}
	return c
}

// Txn builds a transaction, whose operations are applied atomically if all its conditions are true. Its methods modify
// and return it, and Commit reports their mistakes. It is not safe for concurrent use.
type Txn struct {
	client  *Client
	request *wire.Request
	body    map[string][]map[string]any
	branch  string
}

// Txn starts a transaction.
func (c *Client) Txn() *Txn {
	return &Txn{c, wire.Keyed("POST", "/v1/txn"), map[string][]map[string]any{}, "then"}
}

// If adds conditions.
func (t *Txn) If(conditions ...Condition) *Txn {
	for _, c := range conditions {
		if len(c.fields) == 0 {
			t.request.Fail("a condition of the transaction is empty")
		}
		t.body["if"] = append(t.body["if"], c.fields...)
	}
	return t
}

// Else makes the following operations those that run if a condition is false.
func (t *Txn) Else() *Txn {
	t.branch = "else"
	return t
}

func (t *Txn) add(op string, fields map[string]any) *Txn {
	fields["op"] = op
	t.body[t.branch] = append(t.body[t.branch], fields)
	return t
}

// Get reads a key.
func (t *Txn) Get(key string) *Txn { return t.add("get", withBytes(map[string]any{}, "key", key)) }

// Put writes a key. It takes [ExpiresIn], [ExpiresAt], [KeepExpiry], [InSession] and [KeepSession].
func (t *Txn) Put(key string, value Value, options ...Option) *Txn {
	fields := parseOptions(t.request, options, "ExpiresIn ExpiresAt KeepExpiry InSession KeepSession").fields(value)
	return t.add("put", withBytes(fields, "key", key))
}

// Delete deletes a key.
func (t *Txn) Delete(key string) *Txn {
	return t.add("delete", withBytes(map[string]any{}, "key", key))
}

// DeletePrefix deletes the keys that start with prefix, which must not be empty.
func (t *Txn) DeletePrefix(prefix string) *Txn {
	if prefix == "" {
		t.request.Fail("the prefix to delete is empty")
	}
	return t.add("delete", withBytes(map[string]any{}, "prefix", prefix))
}

// Add adds to a counter. It takes [Min] and [Max].
func (t *Txn) Add(counter string, delta int64, options ...Option) *Txn {
	fields := map[string]any{"counter": counter, "delta": delta}
	for _, o := range parseOptions(t.request, options, "Min Max").params {
		fields[o.param] = o.value
	}
	return t.add("add", fields)
}

// Send sends a message to a queue. It takes [Header], [MessageGroup], [Priority], [Delay], [TTL] and [DedupID].
func (t *Txn) Send(queue string, value Value, options ...Option) *Txn {
	fields := parseOptions(t.request, options, "Header MessageGroup Priority Delay TTL DedupID").fields(value)
	fields["queue"] = queue
	return t.add("send", fields)
}

// Publish publishes a message to a topic. It takes [Header], [MessageKey] and [TTL].
func (t *Txn) Publish(topic string, value Value, options ...Option) *Txn {
	fields := parseOptions(t.request, options, "Header MessageKey TTL").fields(value)
	if key, ok := fields["key"]; ok {
		fields["message_key"] = key
		delete(fields, "key")
	}
	fields["topic"] = topic
	return t.add("publish", fields)
}

// Ack acknowledges a job, so that its result is written exactly once. If the delivery has ended, the transaction fails
// with [ErrReceiptStale] and changes nothing.
func (t *Txn) Ack(job *Job) *Txn {
	return t.add("ack", map[string]any{"queue": job.queue, "receipt": job.Receipt})
}

// AckDelivery is like [Txn.Ack] for a message from a subscription.
func (t *Txn) AckDelivery(delivery *Delivery) *Txn {
	from := delivery.subscription
	return t.add("ack", map[string]any{"topic": from.topic.name, "subscription": from.name, "receipt": delivery.Receipt})
}

// Commit sends the transaction. A false condition is not an error, so check the result's Succeeded. It takes [Comment].
func (t *Txn) Commit(ctx context.Context, options ...Option) (*api.TxnResult, error) {
	return fetch[api.TxnResult](ctx, t.client, withOptions(t.request.Clone(), options, "Comment Fence").JSON(t.body))
}
