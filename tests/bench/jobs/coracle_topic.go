package main

import (
	"context"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/api"
)

const coracleSubscriptionName = "workers"

// createTopic creates the topic and the subscription that the scenario of q needs.
func createTopic(ctx context.Context, q *coracleQueue) (queue, error) {
	topic := q.consumer.Topic(q.name)
	if err := topic.Configure(ctx, api.TopicConfigRequest{MaxMessages: new(int64(retainedMessages))}); err != nil {
		return nil, err
	}

	publisher := coracleTopic{q}
	subscription := topic.Subscription(coracleSubscriptionName)
	switch q.name {
	case "stream":
		return &coracleStream{coracleTopic: publisher}, nil
	case "subscription":
		return coracleSubscription{publisher, subscription}, subscription.Declare(ctx, api.SubscriptionConfig{})
	}
	return publisher, subscription.Declare(ctx, api.SubscriptionConfig{ForwardTo: &q.name})
}

// coracleTopic publishes to a topic, and consumes the queue of the same name.
type coracleTopic struct{ *coracleQueue }

func (t coracleTopic) send(ctx context.Context, bodies [][]byte) error {
	for _, body := range bodies {
		if _, err := t.producer.Topic(t.name).Publish(ctx, coracle.Bytes(body)); err != nil {
			return err
		}
	}
	return nil
}

// coracleSubscription consumes a plain subscription.
type coracleSubscription struct {
	coracleTopic
	subscription *coracle.Subscription
}

func (s coracleSubscription) work(ctx context.Context, limit int, handle func([]byte)) error {
	return s.subscription.Work(ctx, func(_ context.Context, job *coracle.Delivery) error {
		handle(job.Value.Bytes)
		return nil
	}, coracle.Concurrency(limit))
}

func (s coracleSubscription) length(ctx context.Context) (int, error) {
	state, err := s.subscription.Get(ctx)
	if err != nil {
		return 0, err
	}
	return int(state.Lag + state.InFlight + state.Returned), nil
}

// coracleStream reads the topic without acknowledging. Each round continues where the previous one ended.
type coracleStream struct {
	coracleTopic
	lastSeq int64
}

func (s *coracleStream) work(ctx context.Context, _ int, handle func([]byte)) error {
	for update, err := range s.consumer.Topic(s.name).Subscribe(ctx, coracle.After(s.lastSeq)) {
		if ctx.Err() != nil {
			return nil
		} else if err != nil {
			return err
		}
		for _, message := range update.Messages {
			handle(message.Value.Bytes)
			s.lastSeq = message.Seq
		}
	}
	return nil
}
