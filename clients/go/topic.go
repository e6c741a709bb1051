package coracle

import (
	"context"
	"encoding/json"
	"errors"
	"iter"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/wire"
)

// Topic is an ordered log of messages. For reading, its name can be a pattern such as "orders.*" or "orders.>".
type Topic struct{ object }

// Topic returns a handle to a topic or pattern.
func (c *Client) Topic(name string) *Topic { return &Topic{object{c, "topics", name}} }

// Publish publishes a message. It takes [Header], [MessageKey], [TTL], [ExpectLastSeq] and [IdempotencyKey].
func (t *Topic) Publish(ctx context.Context, value Value, options ...Option) (*api.Published, error) {
	request := t.write("POST", "/messages")
	s := parseOptions(request, options, "Header MessageKey TTL ExpectLastSeq IdempotencyKey Fence")
	if isBatch := setMessage(request, value, s); isBatch {
		return fetch[api.Published](ctx, t.client, request)
	}
	return decoded[api.Published](t.sendMessage(ctx, request))
}

// PublishAll publishes several messages atomically and in order. It takes [ExpectLastSeq] and [IdempotencyKey].
func (t *Topic) PublishAll(ctx context.Context, messages []Message, options ...Option) (*api.Published, error) {
	request := withOptions(t.write("POST", "/messages"), options, "ExpectLastSeq IdempotencyKey Fence")
	return fetch[api.Published](ctx, t.client, setBatch(request, messages, "Header MessageKey TTL"))
}

// Configure changes the settings that are set in config, and keeps all others.
func (t *Topic) Configure(ctx context.Context, config api.TopicConfigRequest) error {
	return t.ResetConfig(ctx, nil, config)
}

// ResetConfig is like [Topic.Configure], but first returns the named settings, such as "max_age", to their
// defaults. "all" names every setting.
func (t *Topic) ResetConfig(ctx context.Context, names []string, config api.TopicConfigRequest) error {
	return t.client.do(ctx, changeSettings(t.write("PUT", ""), names, config))
}

// Get returns the topic's message counts and retention limits.
func (t *Topic) Get(ctx context.Context) (*api.Topic, error) {
	return fetch[api.Topic](ctx, t.client, t.read(""))
}

// Delete deletes the topic with its messages and subscriptions.
func (t *Topic) Delete(ctx context.Context) error { return t.client.do(ctx, t.write("DELETE", "")) }

// TopicUpdate is one element of a topic stream, which connects, resumes and ends like a watch. See [Update].
type TopicUpdate struct {
	Type UpdateType
	// Messages are those of one revision, if Type is UpdateChange.
	Messages []api.TopicMessage
	// Position is the value for [After] that continues behind this update. It is 0 for a gap or a reconnection.
	Position int64
	Gap      api.Gap
	Cause    error
}

// Subscribe streams new messages, or the current values and their changes if the topic has max_per_key. It takes
// [FromFirst], [FromLast], [FromTime], [After] and [Heartbeat].
func (t *Topic) Subscribe(ctx context.Context, options ...Option) iter.Seq2[TopicUpdate, error] {
	request := t.request("GET", "/messages")
	s := parseOptions(request, options, "FromFirst FromLast FromTime After Heartbeat")
	if s.after != nil && len(s.params) > 0 {
		request.Fail("After cannot be combined with %s", s.params[0].name)
	}
	return func(yield func(TopicUpdate, error) bool) {
		if err := t.client.stream(ctx, request, s.heartbeat, &topicReader{yield, s, s.after}); err != nil {
			yield(TopicUpdate{}, err)
		}
	}
}

// topicReader turns frames into updates.
type topicReader struct {
	yield func(TopicUpdate, error) bool
	start *settings
	after *int64
}

func (r *topicReader) resume(request *wire.Request) {
	if r.after != nil {
		request.Param("after", *r.after)
	} else {
		r.start.applyParams(request)
	}
}

func (r *topicReader) recoverFromRestore() bool { return false }

func (r *topicReader) startOver() bool {
	last := r.after
	r.after = nil
	return last == nil || r.yield(TopicUpdate{Type: UpdateGap, Gap: api.Gap{From: *last}}, nil)
}

func (r *topicReader) reconnecting(cause error) bool {
	return r.yield(TopicUpdate{Type: UpdateReconnecting, Cause: cause}, nil)
}

func (r *topicReader) handle(frame *frame) error {
	update := TopicUpdate{Type: UpdateType(frame.Type)}
	switch frame.Type {
	case "change":
		update.Messages = frame.messages
		if update.Messages == nil {
			if err := json.Unmarshal(frame.Events, &update.Messages); err != nil {
				return err
			}
		}
		fallthrough
	case "synced", "progress":
		if frame.After == nil {
			return errors.New("the frame has no position")
		}
		update.Position = r.advance(*frame.After)
	case "gap":
		update.Gap = api.Gap{From: frame.From, To: frame.To}
		if frame.To < frame.From {
			// The cluster was recreated, so its positions start lower.
			r.after = &frame.To
		}
	case "lagged", "bye":
		if frame.After != nil {
			r.advance(*frame.After)
		}
		return nil
	default:
		return nil
	}

	if !r.yield(update, nil) {
		return errStopped
	}
	return nil
}

func (r *topicReader) advance(position int64) int64 {
	if r.after == nil || position > *r.after {
		r.after = &position
	}
	return *r.after
}
