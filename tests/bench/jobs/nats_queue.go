package main

import (
	"context"

	"github.com/nats-io/nats.go/jetstream"
)

// natsQueue is a stream with one durable pull consumer.
type natsQueue struct {
	name               string
	producer, consumer jetstream.JetStream
}

func (q *natsQueue) send(ctx context.Context, bodies [][]byte) (err error) {
	confirms := make([]jetstream.PubAckFuture, len(bodies))
	for i, body := range bodies {
		if confirms[i], err = q.producer.PublishAsync(q.name, body); err != nil {
			return err
		}
	}
	for _, confirm := range confirms {
		select {
		case <-confirm.Ok():
		case err := <-confirm.Err():
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// work leaves the limit to the consumer's MaxAckPending, and pulls ahead so that the server never waits for a request.
func (q *natsQueue) work(ctx context.Context, limit int, handle func([]byte)) error {
	consumer, err := q.consumer.Consumer(ctx, q.name, natsConsumer)
	if err != nil {
		return err
	}
	return pull(ctx, consumer, limit, func(message jetstream.Msg) error {
		handle(message.Data())
		return message.Ack()
	})
}

func pull(ctx context.Context, consumer jetstream.Consumer, limit int, handle func(jetstream.Msg) error) error {
	messages, err := consumer.Messages(jetstream.PullMaxMessages(max(2*limit, jetstream.DefaultMaxMessages)))
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, messages.Stop)
	for {
		message, err := messages.Next()
		if ctx.Err() != nil {
			return nil
		} else if err != nil {
			return err
		}
		if err := handle(message); err != nil {
			return err
		}
	}
}

func (q *natsQueue) length(ctx context.Context) (int, error) {
	consumer, err := q.producer.Consumer(ctx, q.name, natsConsumer)
	if err != nil {
		return 0, err
	}
	info := consumer.CachedInfo()
	return int(info.NumPending) + info.NumAckPending, nil
}

func (q *natsQueue) disconnect() {
	q.producer.Conn().Close()
	q.consumer.Conn().Close()
}

// natsStream reads the stream with an ordered consumer. Each round continues where the previous one ended.
type natsStream struct {
	*natsQueue
	lastSeq uint64
}

func (s *natsStream) work(ctx context.Context, limit int, handle func([]byte)) error {
	consumer, err := s.consumer.OrderedConsumer(ctx, s.name, jetstream.OrderedConsumerConfig{
		DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: s.lastSeq + 1,
	})
	if err != nil {
		return err
	}
	return pull(ctx, consumer, limit, func(message jetstream.Msg) error {
		handle(message.Data())
		s.lastSeq++
		return nil
	})
}

// length is 0, because an ordered consumer acknowledges nothing.
func (*natsStream) length(context.Context) (int, error) { return 0, nil }
