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
	"coracle.invalid/client/internal/testnode"
)

// visibility leaves an overloaded machine time for each renewal.
const visibility = 3 * time.Second

// outlastVisibility returns when the server has twice timed out a delivery that nothing renews.
func outlastVisibility(t *testing.T, client *coracle.Client) {
	config := api.SubscriptionConfig{From: "first", Visibility: new(api.Duration(visibility))}
	require.NoError(t, client.Topic(topic).Subscription("unrenewed").Configure(t.Context(), config))
	deliveries := int64(0)
	testnode.Eventually(t, "an unrenewed message has timed out twice", func() bool {
		for _, item := range must(client.API().TopicsSubscriptionsReceive(t.Context(), topic, "unrenewed",
			&api.TopicsSubscriptionsReceiveParams{Wait: new(api.Duration(time.Second))})).Items {
			deliveries = item.Deliveries
		}
		return deliveries >= 3
	})
}

func TestASlowHandlerCausesNoRedeliveryEvenWhileTheRouterCloses(t *testing.T) {
	client := coracletest.Start(t).Client
	config := coraclewatermill.SubscriberConfig{Client: client, ConsumerGroup: group, Visibility: visibility, CloseTimeout: time.Hour}
	router := must(message.NewRouter(message.RouterConfig{CloseTimeout: time.Hour}, watermill.NopLogger{}))
	handled, stopped := make(chan *message.Message, 10), make(chan error, 1)
	working, finish := context.WithCancel(t.Context())
	defer finish()
	router.AddConsumerHandler("slow", topic, newSubscriber(t, config), func(msg *message.Message) error {
		handled <- msg
		<-working.Done()
		return nil
	})
	go func() { stopped <- router.Run(t.Context()) }()
	publish(t, client, "slow")
	msg := expect(t, handled, "slow")
	rival := subscribe(t, config)

	outlastVisibility(t, client)
	require.NoError(t, msg.Context().Err())
	go router.Close()
	next(t, msg.Context().Done())
	require.NoError(t, client.Topic(topic).Subscription("unrenewed").Delete(t.Context()))
	outlastVisibility(t, client)
	finish()
	require.NoError(t, next(t, stopped))

	after := state(t, client)
	require.EqualValues(t, 1, after.Delivered)
	require.EqualValues(t, 1, after.Acked)
	publish(t, client, "later")
	expect(t, rival, "later").Ack()
}

func TestANackedMessageReturnsBeforeLaterOnesWithoutALimit(t *testing.T) {
	client := coracletest.Start(t).Client
	publish(t, client, "1", "2")
	messages := subscribe(t, coraclewatermill.SubscriberConfig{Client: client})
	for range 7 {
		msg := expect(t, messages, "1")
		require.Empty(t, msg.Metadata)
		msg.Metadata.Set("changed", "by the handler")
		msg.Nack()
		next(t, msg.Context().Done())
	}
	expect(t, messages, "1").Ack()
	expect(t, messages, "2").Ack()
}

func TestAGroupThatLimitsDeliveriesHasDeadLetters(t *testing.T) {
	client := coracletest.Start(t).Client
	limited := api.SubscriptionConfig{MaxDeliveries: new(int64(2))}
	require.NoError(t, client.Topic(topic).Subscription(group).Configure(t.Context(), limited))
	publish(t, client, "poison", "good")
	subscriber := newSubscriber(t, coraclewatermill.SubscriberConfig{Client: client, ConsumerGroup: group})
	messages := must(subscriber.Subscribe(t.Context(), topic))
	expect(t, messages, "poison").Nack()
	expect(t, messages, "poison").Nack()
	expect(t, messages, "good").Ack()
	expect(t, must(subscriber.Subscribe(t.Context(), topic+".dead")), "poison").Ack()
}

func TestCloseReturnsUnsettledMessagesWithoutCountingAFailure(t *testing.T) {
	client := coracletest.Start(t).Client
	once := api.SubscriptionConfig{MaxDeliveries: new(int64(1)), Visibility: new(api.Duration(time.Hour))}
	require.NoError(t, client.Topic(topic).Subscription(group).Configure(t.Context(), once))
	publish(t, client, "1", "2", "3")
	config := coraclewatermill.SubscriberConfig{Client: client, ConsumerGroup: group, Concurrency: 3, CloseTimeout: time.Millisecond}
	subscriber := newSubscriber(t, config)
	messages := must(subscriber.Subscribe(t.Context(), topic))
	require.NotEqual(t, next(t, messages).UUID, next(t, messages).UUID)
	require.NoError(t, subscriber.Close())

	messages = subscribe(t, coraclewatermill.SubscriberConfig{Client: client})
	for _, uuid := range []string{"1", "2", "3"} {
		expect(t, messages, uuid).Ack()
	}
}

func TestAnOutageLongerThanTheVisibilityCancelsAndRedeliversAMessage(t *testing.T) {
	node := testnode.Start(t)
	client := node.Connect(t, coracle.Config{})
	publish(t, client, "1")
	messages := subscribe(t, coraclewatermill.SubscriberConfig{Client: client, Visibility: visibility})
	msg := expect(t, messages, "1")
	node.Kill()
	next(t, msg.Context().Done())
	require.ErrorIs(t, context.Cause(msg.Context()), coracle.ErrClaimLost)
	msg.Nack()
	require.NoError(t, node.Restart())
	expect(t, messages, "1").Ack()
}
