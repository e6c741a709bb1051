package coraclewatermill_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	coracle "coracle.invalid/client"
	coraclewatermill "coracle.invalid/client/adapters/watermill"
	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/testnode"
)

const topic, group = "orders", "billing"

func newPublisher(client *coracle.Client) *coraclewatermill.Publisher {
	return must(coraclewatermill.NewPublisher(coraclewatermill.PublisherConfig{Client: client}, nil))
}

func newSubscriber(t *testing.T, config coraclewatermill.SubscriberConfig) *coraclewatermill.Subscriber {
	subscriber := must(coraclewatermill.NewSubscriber(config, nil))
	t.Cleanup(func() { require.NoError(t, subscriber.Close()) })
	return subscriber
}

func subscribe(t *testing.T, config coraclewatermill.SubscriberConfig) <-chan *message.Message {
	config.ConsumerGroup = group
	return must(newSubscriber(t, config).Subscribe(t.Context(), topic))
}

func publish(t *testing.T, client *coracle.Client, uuids ...string) {
	for _, uuid := range uuids {
		require.NoError(t, newPublisher(client).Publish(topic, message.NewMessage(uuid, nil)))
	}
}

// next returns the zero value if the channel is closed.
func next[T any](t *testing.T, channel <-chan T) T {
	t.Helper()
	select {
	case value := <-channel:
		return value
	case <-time.After(testnode.Patience):
		t.Fatal("nothing has arrived")
		panic("unreachable")
	}
}

func expect(t *testing.T, messages <-chan *message.Message, uuid string) *message.Message {
	t.Helper()
	msg := next(t, messages)
	require.NotNil(t, msg, "the channel is closed")
	require.Equal(t, uuid, msg.UUID)
	return msg
}

func state(t *testing.T, client *coracle.Client) *api.Subscription {
	return must(client.Topic(topic).Subscription(group).Get(t.Context()))
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
