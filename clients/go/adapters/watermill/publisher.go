// Package coraclewatermill is a Watermill publisher and subscriber for Coracle's topics. A consumer group is a durable
// subscription, and delivery is at least once.
//
//	publisher, err := coraclewatermill.NewPublisher(coraclewatermill.PublisherConfig{Client: client}, logger)
//	subscriber, err := coraclewatermill.NewSubscriber(
//		coraclewatermill.SubscriberConfig{Client: client, ConsumerGroup: "invoices"}, logger)
//
// Neither closes the client, so they can share it with the rest of the program. Close them before it.
package coraclewatermill

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	coracle "coracle.invalid/client"
)

const (
	// maxBatchMessages is the server's limit for one publish.
	maxBatchMessages = 1000
	// maxBatchBytes keeps a request within the server's limits, even if JSON takes six bytes for each one in a header.
	maxBatchBytes = 512 << 10
	// headerOverhead is what a header counts in addition to its text, which bounds the fields of a request.
	headerOverhead = 16
)

// PublisherConfig has a publisher's settings.
type PublisherConfig struct {
	// Client is required.
	Client *coracle.Client
}

// Publisher publishes to Coracle's topics. It is safe for concurrent use.
type Publisher struct {
	client *coracle.Client
	logger watermill.LoggerAdapter
	// mu is held for reading by each running Publish.
	mu       sync.RWMutex
	isClosed bool
}

var _ message.Publisher = (*Publisher)(nil)

// NewPublisher returns a publisher. It sends no request. The logger can be nil.
func NewPublisher(config PublisherConfig, logger watermill.LoggerAdapter) (*Publisher, error) {
	if config.Client == nil {
		return nil, errors.New("coracle: PublisherConfig.Client is required")
	}
	if logger == nil {
		logger = watermill.NopLogger{}
	}
	return &Publisher{client: config.Client, logger: logger}, nil
}

// Publish returns when the messages are stored, in order. Up to 1,000 messages and 512 KiB are stored atomically. More
// are split into batches, and an error then reports how many messages were stored before it.
//
// The client's timeout limits each batch, and a message's context does not. Watermill's Timeout middleware and a closing
// router cancel that context before a handler's output is published.
func (p *Publisher) Publish(topic string, messages ...*message.Message) error {
	p.mu.RLock()
	defer p.mu.RUnlock()
	if p.isClosed {
		return fmt.Errorf("%w: the publisher accepts no more messages", coracle.ErrClosed)
	} else if i := slices.Index(messages, nil); i >= 0 {
		return fmt.Errorf("%w: the message at index %d is nil", coracle.ErrInvalid, i)
	}
	for stored := 0; stored < len(messages); {
		batch := firstBatch(messages[stored:])
		ctx := context.WithoutCancel(messages[stored].Context())
		if _, err := p.client.Topic(topic).PublishAll(ctx, batch); err != nil {
			return fmt.Errorf("publishing to %q failed after %d of %d messages: %w", topic, stored, len(messages), err)
		}
		stored += len(batch)
		p.logger.Trace("Messages published", watermill.LogFields{"topic": topic, "count": len(batch)})
	}
	return nil
}

// Close waits for the running calls of Publish, and makes later ones fail with [coracle.ErrClosed].
func (p *Publisher) Close() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.isClosed = true
	return nil
}

// firstBatch encodes as many of the messages as fit into one request, and at least one.
func firstBatch(messages []*message.Message) (batch []coracle.Message) {
	size := 0
	for _, msg := range messages[:min(len(messages), maxBatchMessages)] {
		item := coracle.Message{Value: coracle.Value{Bytes: msg.Payload}}
		for name, value := range fittedHeaders(msg) {
			item.Options = append(item.Options, coracle.Header(name, value))
			size += len(name) + len(value) + headerOverhead
		}
		if size += len(msg.Payload); size > maxBatchBytes && len(batch) > 0 {
			break
		}
		batch = append(batch, item)
	}
	return batch
}
