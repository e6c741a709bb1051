package coraclewatermill

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/api"
)

var errNacked = errors.New("the Watermill handler called Nack")

// consumer is one call of Subscribe. It runs a worker of the client, whose handler lasts until a message's Ack or Nack,
// so the worker renews the delivery for that long.
type consumer struct {
	SubscriberConfig
	topic  string
	logger watermill.LoggerAdapter
	output chan *message.Message
}

func (c *consumer) run(subscribed context.Context) {
	defer close(c.output)
	options := []coracle.Option{coracle.Concurrency(c.Concurrency), coracle.OnGap(c.reportGap)}
	if c.Visibility != 0 {
		options = append(options, coracle.Visibility(c.Visibility))
	}
	handle := func(ctx context.Context, delivery *coracle.Delivery) error {
		return c.handle(subscribed, ctx, delivery)
	}
	if err := c.Client.Topic(c.topic).Subscription(c.ConsumerGroup).Work(subscribed, handle, options...); err != nil {
		c.logger.Error("The subscription has stopped", err, nil)
	}
}

func (c *consumer) reportGap(gap api.Gap) {
	c.logger.Error("Messages were lost", errors.New("the topic's retention removed messages before they were acknowledged"),
		watermill.LogFields{"after": gap.From, "to": gap.To})
}

// handle hands out one message. The worker cancels ctx when the subscription ends or the delivery is lost. An error
// after that returns the message without counting a failure.
func (c *consumer) handle(subscribed, ctx context.Context, delivery *coracle.Delivery) error {
	messageCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	msg := decodeMessage(&delivery.TopicDelivery)
	msg.SetContext(messageCtx)

	select {
	case c.output <- msg:
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	select {
	case <-msg.Acked():
	case <-msg.Nacked():
	case <-subscribed.Done():
		// The router closes its subscribers before it waits for its handlers, whose results must still count.
		select {
		case <-msg.Acked():
		case <-msg.Nacked():
		case <-time.After(c.CloseTimeout):
			c.logger.Info("Returning a message that got no Ack or Nack within CloseTimeout", watermill.LogFields{"seq": delivery.Seq})
			return context.Cause(subscribed)
		}
	}

	cancel()
	select {
	case <-msg.Acked():
		return nil
	default:
		return c.nack(ctx, delivery)
	}
}

// nack waits here and then requeues the message at once. The worker's own nack would delay it on the server, where later
// messages overtake it. After a nil result, the worker's ack has a stale receipt and so changes nothing.
func (c *consumer) nack(ctx context.Context, delivery *coracle.Delivery) error {
	select {
	case <-time.After(c.NackDelay):
	case <-ctx.Done():
		return errNacked
	}
	_, err := c.Client.API().TopicsSubscriptionsNack(ctx, c.topic, c.ConsumerGroup, nil,
		&api.TopicsSubscriptionsNackParams{Receipt: []string{delivery.Receipt}, Reason: errNacked.Error()})
	if err != nil && !errors.Is(err, coracle.ErrReceiptStale) {
		return fmt.Errorf("%w: %w", errNacked, err)
	}
	return nil
}
