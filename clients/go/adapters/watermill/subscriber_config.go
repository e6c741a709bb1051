package coraclewatermill

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	coracle "coracle.invalid/client"
)

// SubscriberConfig has a subscriber's settings. Client and ConsumerGroup are required, and zero selects the default for
// the others.
type SubscriberConfig struct {
	Client *coracle.Client
	// ConsumerGroup names the subscription. Each group gets every message, and gives it to one of its subscribers.
	ConsumerGroup string
	// From is where a group starts if it does not exist yet: "first" (the default), "new", "last", a sequence number or
	// an RFC 3339 time.
	From string
	// Concurrency is how many messages of one Subscribe can be unacknowledged at once. The default, 1, keeps their order.
	Concurrency int
	// Visibility is how soon the messages of a crashed subscriber are delivered again, from 1 s to 12 h. It does not
	// limit a handler. The default is the subscription's setting, initially 30 s.
	Visibility time.Duration
	// NackDelay is the pause between a Nack and the redelivery, 100 ms by default.
	NackDelay time.Duration
	// CloseTimeout is how long a subscription that is ending waits for the Ack or Nack of the messages that it has
	// handed out. The default is 30 s, like that of Watermill's router.
	CloseTimeout time.Duration
}

func (c *SubscriberConfig) validate() error {
	switch {
	case c.Client == nil:
		return errors.New("coracle: SubscriberConfig.Client is required")
	case c.ConsumerGroup == "":
		return errors.New("coracle: SubscriberConfig.ConsumerGroup is required: it names the subscription that stores the position")
	case c.Concurrency < 0:
		return fmt.Errorf("coracle: SubscriberConfig.Concurrency is %d: use a positive number", c.Concurrency)
	case c.Visibility != 0 && (c.Visibility < time.Second || c.Visibility > 12*time.Hour):
		return fmt.Errorf("coracle: SubscriberConfig.Visibility is %s: use 1s to 12h", c.Visibility)
	case c.NackDelay < 0:
		return fmt.Errorf("coracle: SubscriberConfig.NackDelay is %s: use a positive duration", c.NackDelay)
	case c.CloseTimeout < 0:
		return fmt.Errorf("coracle: SubscriberConfig.CloseTimeout is %s: use a positive duration", c.CloseTimeout)
	}
	return nil
}

func (c *SubscriberConfig) setDefaults() {
	c.From = cmp.Or(c.From, "first")
	c.Concurrency = cmp.Or(c.Concurrency, 1)
	c.NackDelay = cmp.Or(c.NackDelay, 100*time.Millisecond)
	c.CloseTimeout = cmp.Or(c.CloseTimeout, 30*time.Second)
}
