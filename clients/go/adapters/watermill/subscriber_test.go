package coraclewatermill_test

import (
	"context"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	coracle "coracle.invalid/client"
	coraclewatermill "coracle.invalid/client/adapters/watermill"
	"coracle.invalid/client/api"
	"coracle.invalid/client/coracletest"
)

func TestFromAppliesOnlyToANewGroup(t *testing.T) {
	client := coracletest.Start(t).Client
	config := coraclewatermill.SubscriberConfig{Client: client, ConsumerGroup: group, From: "new"}
	publish(t, client, "before")
	require.NoError(t, newSubscriber(t, config).SubscribeInitialize(topic))
	publish(t, client, "after")
	expect(t, subscribe(t, config), "after").Ack()
}

func TestAPatternDeliversSeveralTopicsWithTheValuesOfTheContext(t *testing.T) {
	type key struct{}
	client := coracletest.Start(t).Client
	subscriber := newSubscriber(t, coraclewatermill.SubscriberConfig{Client: client, ConsumerGroup: "Büro/1"})
	messages := must(subscriber.Subscribe(context.WithValue(t.Context(), key{}, "value"), "orders.*"))
	for _, name := range []string{"orders.paid", "orders.Größe"} {
		require.NoError(t, newPublisher(client).Publish(name, message.NewMessage(name, nil)))
		expect(t, messages, name).Nack()
		msg := expect(t, messages, name)
		require.Equal(t, "value", msg.Context().Value(key{}))
		msg.Ack()
	}
}

func TestLostMessagesAndADeletedGroupAreLoggedAsErrors(t *testing.T) {
	client, logger := coracletest.Start(t).Client, watermill.NewCaptureLogger()
	subscriber := must(coraclewatermill.NewSubscriber(coraclewatermill.SubscriberConfig{Client: client, ConsumerGroup: group}, logger))
	require.NoError(t, client.Topic(topic).Configure(t.Context(), api.TopicConfigRequest{MaxMessages: new(int64(1))}))
	require.NoError(t, subscriber.SubscribeInitialize(topic))
	publish(t, client, "dropped", "kept")
	messages := must(subscriber.Subscribe(t.Context(), topic))
	expect(t, messages, "kept").Ack()
	require.NoError(t, client.Topic(topic).Subscription(group).Delete(t.Context()))
	require.Nil(t, next(t, messages))

	logged := logger.Captured()[watermill.ErrorLogLevel]
	require.Len(t, logged, 2)
	require.ErrorContains(t, logged[0].Err, "retention")
	require.ErrorIs(t, logged[1].Err, coracle.ErrSubscriptionNotFound)
}

func TestSubscribeFailsWithItsCause(t *testing.T) {
	client := coracletest.Start(t).Client
	exclusive := api.SubscriptionConfig{Mode: api.SubscriptionModeExclusive}
	require.NoError(t, client.Topic("single").Subscription(group).Configure(t.Context(), exclusive))
	subscriber := newSubscriber(t, coraclewatermill.SubscriberConfig{Client: client, ConsumerGroup: group, From: "oldest"})
	for name, cause := range map[string]string{"single": "exclusive", "a..b": "dot-separated", topic: "from: must be"} {
		_, err := subscriber.Subscribe(t.Context(), name)
		require.ErrorContains(t, err, cause)
	}
	require.NoError(t, subscriber.Close())
	_, err := subscriber.Subscribe(t.Context(), topic)
	require.ErrorIs(t, err, coracle.ErrClosed)
	require.ErrorIs(t, subscriber.SubscribeInitialize(topic), coracle.ErrClosed)
}

func TestAWrongSettingIsNamed(t *testing.T) {
	client := coracletest.Start(t).Client
	for cause, config := range map[string]coraclewatermill.SubscriberConfig{
		"Client is required":        {ConsumerGroup: group},
		"ConsumerGroup is required": {Client: client},
		"Concurrency is -1":         {Client: client, ConsumerGroup: group, Concurrency: -1},
		"Visibility is 30ns":        {Client: client, ConsumerGroup: group, Visibility: 30},
		"Visibility is 13h":         {Client: client, ConsumerGroup: group, Visibility: 13 * time.Hour},
		"NackDelay is -1s":          {Client: client, ConsumerGroup: group, NackDelay: -time.Second},
		"CloseTimeout is -1s":       {Client: client, ConsumerGroup: group, CloseTimeout: -time.Second},
	} {
		_, err := coraclewatermill.NewSubscriber(config, nil)
		require.ErrorContains(t, err, cause)
	}
}
