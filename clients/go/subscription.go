package coracle

import (
	"context"
	"time"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/wire"
)

// Subscription is a durable position in a topic. Each message goes to one of its workers, as in a queue.
type Subscription struct {
	topic object
	name  string
}

// Subscription returns a handle to a durable subscription. [Subscription.Declare] creates it.
func (t *Topic) Subscription(name string) *Subscription { return &Subscription{t.object, name} }

// Delivery is a topic's message that has been delivered to a worker.
type Delivery struct {
	api.TopicDelivery
	subscription *Subscription
}

func (s *Subscription) write(method, action string) *wire.Request {
	return s.topic.write(method, "/subscriptions/{name}"+action, s.name)
}

// Declare creates the subscription, or changes only the settings that are set and keeps all others. ForwardTo names a
// queue that gets each message, and a pointer to "" stops the forwarding. A worker of a subscription that forwards ends
// with [ErrSubscriptionForwards].
func (s *Subscription) Declare(ctx context.Context, config api.SubscriptionConfig) error {
	return s.ResetConfig(ctx, nil, config)
}

// Configure is the same as [Subscription.Declare].
func (s *Subscription) Configure(ctx context.Context, config api.SubscriptionConfig) error {
	return s.ResetConfig(ctx, nil, config)
}

// ResetConfig is like [Subscription.Configure], but first returns the named settings, such as "filter", to their
// defaults. "all" names every setting.
func (s *Subscription) ResetConfig(ctx context.Context, names []string, config api.SubscriptionConfig) error {
	return s.topic.client.do(ctx, changeSettings(s.write("PUT", ""), names, config))
}

// Work calls handle for each message, exactly as [Queue.Work] does. It takes [OnGap] instead of [Owner].
func (s *Subscription) Work(
	ctx context.Context, handle func(ctx context.Context, delivery *Delivery) error, options ...Option,
) error {
	source := deliverySource[Delivery]{
		label:   s.topic.label() + "/subscriptions/" + s.name,
		request: func(action string) *wire.Request { return s.write("POST", action) },
		prepare: func(delivery *Delivery) delivered {
			delivery.subscription = s
			return delivered{delivery.Receipt, delivery.Deliveries, time.Duration(delivery.ValidFor)}
		},
		configuredVisibility: func(ctx context.Context) (api.Duration, error) {
			subscription, err := s.Get(ctx)
			if err != nil {
				return 0, err
			}
			return subscription.Visibility, nil
		},
	}

	return work(ctx, s.topic.client, source, handle, options, " OnGap InSession")
}

// Get returns the subscription's position and lag.
func (s *Subscription) Get(ctx context.Context) (*api.Subscription, error) {
	return fetch[api.Subscription](ctx, s.topic.client, s.topic.read("/subscriptions/{name}", s.name))
}

// Seek moves the subscription to "new", "first", "last", a sequence number or an RFC 3339 time, and ends its open
// deliveries.
func (s *Subscription) Seek(ctx context.Context, to string) error {
	return s.topic.client.do(ctx, s.write("POST", "/seek").Param("to", to))
}

// Delete deletes the subscription.
func (s *Subscription) Delete(ctx context.Context) error {
	return s.topic.client.do(ctx, s.write("DELETE", ""))
}
