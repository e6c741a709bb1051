package coraclewatermill_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/stretchr/testify/require"

	coracle "coracle.invalid/client"
	coraclewatermill "coracle.invalid/client/adapters/watermill"
	"coracle.invalid/client/coracletest"
)

const outputTopic = "output"

// route runs a handler for the messages of topic, and returns those of outputTopic.
func route(t *testing.T, client *coracle.Client, handler message.HandlerFunc, wrappers ...message.HandlerMiddleware) (*message.Router, <-chan *message.Message) {
	config := coraclewatermill.SubscriberConfig{Client: client, ConsumerGroup: group}
	router := must(message.NewRouter(message.RouterConfig{}, watermill.NopLogger{}))
	router.AddMiddleware(wrappers...)
	router.AddHandler("handler", topic, newSubscriber(t, config), outputTopic, newPublisher(client), handler)
	go router.Run(context.Background())
	next(t, router.Running())
	t.Cleanup(func() { require.NoError(t, router.Close()) })
	return router, must(newSubscriber(t, config).Subscribe(t.Context(), outputTopic))
}

func forward(msg *message.Message) ([]*message.Message, error) {
	return []*message.Message{message.NewMessageWithContext(msg.Context(), msg.UUID, nil)}, nil
}

func poisonQueue(client *coracle.Client) message.HandlerMiddleware {
	return must(middleware.PoisonQueue(newPublisher(client), outputTopic))
}

func TestOutputIsPublishedAfterTimeoutHasCanceledItsContext(t *testing.T) {
	client := coracletest.Start(t).Client
	_, output := route(t, client, forward, middleware.Timeout(time.Hour))
	publish(t, client, "1", "2")
	expect(t, output, "1").Ack()
	expect(t, output, "2").Ack()
}

func TestPoisonQueueWorksAroundTimeout(t *testing.T) {
	client := coracletest.Start(t).Client
	fail := func(*message.Message) ([]*message.Message, error) { return nil, errors.New("no such order") }
	_, output := route(t, client, fail, poisonQueue(client), middleware.Timeout(time.Hour))
	publish(t, client, "1", "2")
	for _, uuid := range []string{"1", "2"} {
		poisoned := expect(t, output, uuid)
		poisoned.Ack()
		require.Equal(t, "no such order", poisoned.Metadata.Get(middleware.ReasonForPoisonedKey))
	}
}

func TestAHandlerThatEndsDuringCloseKeepsItsOutput(t *testing.T) {
	client := coracletest.Start(t).Client
	started := make(chan struct{}, 1)
	router, output := route(t, client, func(msg *message.Message) ([]*message.Message, error) {
		started <- struct{}{}
		<-msg.Context().Done()
		return forward(msg)
	})
	publish(t, client, "1")
	next(t, started)
	require.NoError(t, router.Close())
	expect(t, output, "1").Ack()
}

func panicBelow(frames int) {
	if frames == 0 {
		panic("no such order")
	}
	panicBelow(frames - 1)
}

func TestPoisonQueueAcceptsTheStackTraceOfADeepPanic(t *testing.T) {
	client := coracletest.Start(t).Client
	crash := func(*message.Message) ([]*message.Message, error) {
		panicBelow(80)
		return nil, nil
	}
	_, output := route(t, client, crash, poisonQueue(client), middleware.Recoverer)
	publish(t, client, "1", "2")
	for _, uuid := range []string{"1", "2"} {
		poisoned := expect(t, output, uuid)
		poisoned.Ack()
		require.Regexp(t, `(?s)^panic occurred: "no such order".*panicBelow.*\[truncated\]$`, poisoned.Metadata.Get(middleware.ReasonForPoisonedKey))
		require.Equal(t, topic, poisoned.Metadata.Get(middleware.PoisonedTopicKey))
	}
}

func TestOnlyThePoisonReasonIsShortenedAndOnlyAsFarAsNeeded(t *testing.T) {
	client := coracletest.Start(t).Client
	messages := subscribe(t, coraclewatermill.SubscriberConfig{Client: client})
	const key, marker = middleware.ReasonForPoisonedKey, " [truncated]"
	other := strings.Repeat("x", 3000)
	room := 4096 - len("watermill-uuid"+"1"+"other"+other+"watermill-metadata"+key+"=")
	for reason, want := range map[string]string{
		strings.Repeat("a", room):   strings.Repeat("a", room),
		strings.Repeat("a", room+1): strings.Repeat("a", room-len(marker)) + marker,
		strings.Repeat("\n", room):  strings.Repeat("\n", (room-len(marker))/len("%0A")) + marker,
		strings.Repeat("🚣", room):   strings.Repeat("🚣", (room-len(marker))/len("🚣")) + marker,
	} {
		sent := message.NewMessage("1", nil)
		sent.Metadata = message.Metadata{key: reason, "other": other}
		require.NoError(t, newPublisher(client).Publish(topic, sent))
		got := expect(t, messages, "1")
		got.Ack()
		require.Equal(t, message.Metadata{key: want, "other": other}, got.Metadata)
		require.Equal(t, reason, sent.Metadata.Get(key))
	}
	large := message.NewMessage("1", make([]byte, 1<<20-500))
	large.Metadata.Set(key, other)
	require.NoError(t, newPublisher(client).Publish(topic, large))
	got := expect(t, messages, "1")
	got.Ack()
	require.Contains(t, got.Metadata.Get(key), marker)

	full := message.NewMessage("1", nil)
	full.Metadata = message.Metadata{key: "failed", "other": other + other}
	require.ErrorIs(t, newPublisher(client).Publish(topic, full), coracle.ErrTooLarge)
}
