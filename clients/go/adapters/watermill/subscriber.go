package coraclewatermill

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/api"
)

var errSubscriberClosed = fmt.Errorf("%w: the subscriber has been closed", coracle.ErrClosed)

// Subscriber receives from Coracle's topics as a member of one consumer group. It is safe for concurrent use.
type Subscriber struct {
	config SubscriberConfig
	logger watermill.LoggerAdapter
	// open is done when Close starts.
	open context.Context
	stop context.CancelFunc
	// mu keeps running from growing once open is done.
	mu      sync.Mutex
	running sync.WaitGroup
}

var (
	_ message.Subscriber           = (*Subscriber)(nil)
	_ message.SubscribeInitializer = (*Subscriber)(nil)
)

// NewSubscriber returns a subscriber. It sends no request. If the logger is nil, messages go to log/slog.
func NewSubscriber(config SubscriberConfig, logger watermill.LoggerAdapter) (*Subscriber, error) {
	if err := config.validate(); err != nil {
		return nil, err
	}
	config.setDefaults()
	if logger == nil {
		logger = watermill.NewSlogLogger(nil)
	}
	s := &Subscriber{config: config, logger: logger}
	s.open, s.stop = context.WithCancel(context.Background())
	return s, nil
}

// SubscribeInitialize creates the consumer group for a topic, unless it exists. Subscribe does that too.
func (s *Subscriber) SubscribeInitialize(topic string) error {
	if s.open.Err() != nil {
		return errSubscriberClosed
	}
	return s.initialize(s.open, topic)
}

// Subscribe returns the messages of a topic, or of a pattern such as "orders.*". Each is renewed until its Ack or Nack.
//
// The channel stays open through any outage. It is closed when ctx is done or the subscriber is closed, and with a
// logged error when the server rejects the subscriber or the client is closed.
func (s *Subscriber) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	ctx, finish, err := s.enter(ctx)
	if err != nil {
		return nil, err
	}
	if err := s.initialize(ctx, topic); err != nil {
		finish()
		return nil, err
	}
	c := &consumer{
		SubscriberConfig: s.config, topic: topic, output: make(chan *message.Message),
		logger: s.logger.With(watermill.LogFields{"topic": topic, "consumer_group": s.config.ConsumerGroup}),
	}
	go func() {
		defer finish()
		c.run(ctx)
	}()
	return c.output, nil
}

// Close ends all subscriptions, and cancels the contexts of their messages. It waits up to CloseTimeout for their Ack or
// Nack, returns the others to the group, and then closes the channels.
func (s *Subscriber) Close() error {
	s.mu.Lock()
	s.stop()
	s.mu.Unlock()
	s.running.Wait()
	return nil
}

// enter returns a context that Close cancels, and makes Close wait until finish is called.
func (s *Subscriber) enter(ctx context.Context) (_ context.Context, finish func(), _ error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open.Err() != nil {
		return nil, nil, errSubscriberClosed
	}
	s.running.Add(1)
	ctx, cancel := context.WithCancel(ctx)
	unlink := context.AfterFunc(s.open, cancel)
	return ctx, func() {
		unlink()
		cancel()
		s.running.Done()
	}, nil
}

// initialize leaves an existing subscription alone, so that a restart does not undo an operator's settings.
func (s *Subscriber) initialize(ctx context.Context, topic string) error {
	subscription := s.config.Client.Topic(topic).Subscription(s.config.ConsumerGroup)
	existing, err := subscription.Get(ctx)
	if errors.Is(err, coracle.ErrSubscriptionNotFound) {
		// Watermill expects a message to return until it is acknowledged, so there are no dead letters by default.
		err = subscription.Configure(ctx, api.SubscriptionConfig{From: s.config.From, MaxDeliveries: new(int64(0))})
	} else if err == nil && existing.Mode == api.SubscriptionModeExclusive {
		err = errors.New("the subscription is exclusive, which is not supported: set its mode to shared")
	}
	if err != nil {
		return fmt.Errorf("subscribing to %q in the consumer group %q: %w", topic, s.config.ConsumerGroup, err)
	}
	return nil
}
