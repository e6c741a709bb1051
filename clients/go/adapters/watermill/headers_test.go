package coraclewatermill_test

import (
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	coracle "coracle.invalid/client"
	coraclewatermill "coracle.invalid/client/adapters/watermill"
	"coracle.invalid/client/coracletest"
)

func TestAnyUUIDMetadataAndPayloadRoundTrip(t *testing.T) {
	client := coracletest.Start(t).Client
	messages := subscribe(t, coraclewatermill.SubscriberConfig{Client: client})
	var allBytes []byte
	for b := range 256 {
		allBytes = append(allBytes, byte(b))
	}
	texts := []string{
		"", "key", "Key", "KEY", "correlation_id", "Größe", "日本語 🚣", "\u00e9", "e\u0301", " padded ", "a\r\nb\t", "\u0085\u2028\x7f",
		"a=b&c;d+e%20", "\ufffd", "\xff\xc3", `{"b": 1.0,  "a":"<"}`, "watermill-uuid", "watermill-metadata", string(allBytes),
	}
	for _, text := range texts {
		sent := message.NewMessage(text, []byte(text))
		sent.Metadata.Set(text, text)
		sent.Metadata.Set("plain", text)
		for _, name := range texts[:len(texts)-1] {
			sent.Metadata.Set(name, name+text[:min(len(text), 20)])
		}
		require.NoError(t, newPublisher(client).Publish(topic, sent))
		got := expect(t, messages, text)
		require.Equal(t, sent.Metadata, got.Metadata)
		require.Equal(t, text, string(got.Payload))
		got.Ack()
	}
}

func TestNonASCIIMetadataCountsOnlyItsOwnSize(t *testing.T) {
	client := coracletest.Start(t).Client
	msg := message.NewMessage("1", nil)
	msg.Metadata.Set("Text", strings.Repeat("語", 1300))
	require.NoError(t, newPublisher(client).Publish(topic, msg))
	msg.Metadata.Set("Text", strings.Repeat("語", 1400))
	err := newPublisher(client).Publish(topic, msg)
	require.ErrorIs(t, err, coracle.ErrTooLarge)
	require.ErrorContains(t, err, "metadata_bytes")
}

func TestOtherClientsCanReadTheHeaders(t *testing.T) {
	client := coracletest.Start(t).Client
	msg := message.NewMessage("1", []byte("4711"))
	msg.Metadata = message.Metadata{"city": "Köln", "Firm": "A&B", "correlation_id": "7"}
	require.NoError(t, newPublisher(client).Publish(topic, msg))
	stored := must(client.API().TopicsMessagesGet(t.Context(), topic, 1, nil))
	want := map[string]string{"watermill-uuid": "1", "city": "Köln", "watermill-metadata": "Firm=A%26B&correlation_id=7"}
	require.Equal(t, want, stored.Headers)
	require.Equal(t, "4711", stored.Value.String())
}

func TestMessagesOfOtherClientsArrive(t *testing.T) {
	client := coracletest.Start(t).Client
	for _, headers := range []message.Metadata{{"region": "east"}, {"watermill-uuid": "%", "watermill-metadata": "%"}} {
		var options []coracle.Option
		for name, value := range headers {
			options = append(options, coracle.Header(name, value))
		}
		must(client.Topic(topic).Publish(t.Context(), must(coracle.JSON([]int{1})), options...))
	}
	messages := subscribe(t, coraclewatermill.SubscriberConfig{Client: client})
	plain := expect(t, messages, "orders:1")
	require.Equal(t, message.Metadata{"region": "east"}, plain.Metadata)
	require.Equal(t, "[1]", string(plain.Payload))
	plain.Ack()
	malformed := expect(t, messages, "orders:2")
	require.Equal(t, message.Metadata{"watermill-uuid": "%", "watermill-metadata": "%"}, malformed.Metadata)
	malformed.Ack()
}
