package coraclewatermill_test

import (
	"strconv"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	coracle "coracle.invalid/client"
	coraclewatermill "coracle.invalid/client/adapters/watermill"
	"coracle.invalid/client/coracletest"
)

func TestAPublishAboveTheServersLimitsIsSplitInOrder(t *testing.T) {
	client := coracletest.Start(t).Client
	for name, shape := range map[string]struct{ count, payload, metadata int }{
		"many": {2001, 500, 0}, "large": {3, 1_000_000, 0}, "escaped-in-json": {300, 0, 4000},
	} {
		var messages []*message.Message
		for i := range shape.count {
			msg := message.NewMessage(strconv.Itoa(i), make([]byte, shape.payload))
			msg.Metadata.Set("m", strings.Repeat("<", shape.metadata))
			messages = append(messages, msg)
		}
		require.NoError(t, newPublisher(client).Publish(name, messages...), name)
		require.EqualValues(t, shape.count, must(client.Topic(name).Get(t.Context())).Messages)
		seen := 0
		for update, err := range client.Topic(name).Subscribe(t.Context(), coracle.FromFirst()) {
			require.NoError(t, err)
			for _, stored := range update.Messages {
				require.Equal(t, strconv.Itoa(seen), stored.Headers["watermill-uuid"])
				seen++
			}
			if seen == shape.count {
				break
			}
		}
	}
	tiny := make([]*message.Message, 1001)
	for i := range tiny {
		tiny[i] = message.NewMessage("", nil)
	}
	require.NoError(t, newPublisher(client).Publish("tiny", tiny...))
}

func TestAFailedPublishReportsWhatWasStored(t *testing.T) {
	client := coracletest.Start(t).Client
	publisher, small := newPublisher(client), message.NewMessage("small", nil)
	err := publisher.Publish(topic, small, message.NewMessage("large", make([]byte, 2<<20)), small)
	require.ErrorIs(t, err, coracle.ErrTooLarge)
	require.ErrorContains(t, err, "after 1 of 3 messages")

	require.ErrorIs(t, publisher.Publish(topic, small, nil), coracle.ErrInvalid)
	require.ErrorContains(t, publisher.Publish("orders.*", small), "orders.*")
	require.NoError(t, publisher.Publish(topic))
	require.NoError(t, publisher.Close())
	require.ErrorIs(t, publisher.Publish(topic, small), coracle.ErrClosed)
	require.EqualValues(t, 1, must(client.Topic(topic).Get(t.Context())).Messages)
}

func TestAPublisherNeedsAClient(t *testing.T) {
	_, err := coraclewatermill.NewPublisher(coraclewatermill.PublisherConfig{}, nil)
	require.ErrorContains(t, err, "Client is required")
}
