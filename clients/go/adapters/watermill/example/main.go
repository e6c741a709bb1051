// This example runs a Watermill router that turns an order into an invoice. The first attempt fails, and is redelivered.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	coracle "coracle.invalid/client"
	coraclewatermill "coracle.invalid/client/adapters/watermill"
)

func main() {
	client, err := coracle.FromEnv()
	if err != nil {
		log.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	err = run(ctx, client)
	cancel()
	client.Close()
	if err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, client *coracle.Client) error {
	logger := watermill.NewStdLogger(false, false)
	publisher, err := coraclewatermill.NewPublisher(coraclewatermill.PublisherConfig{Client: client}, logger)
	if err != nil {
		return err
	}
	subscriber, err := coraclewatermill.NewSubscriber(coraclewatermill.SubscriberConfig{Client: client, ConsumerGroup: "billing"}, logger)
	if err != nil {
		return err
	}
	router, err := message.NewRouter(message.RouterConfig{}, logger)
	if err != nil {
		return err
	}

	var attempts atomic.Int64
	router.AddHandler("bill", "orders", subscriber, "invoices", publisher, func(order *message.Message) ([]*message.Message, error) {
		if attempts.Add(1) == 1 {
			return nil, errors.New("the tax service is busy")
		}
		text := fmt.Appendf(nil, "invoice for order %s of %s", order.Payload, order.Metadata.Get("Customer"))
		return []*message.Message{message.NewMessage(watermill.NewUUID(), text)}, nil
	})
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	router.AddConsumerHandler("print", "invoices", subscriber, func(invoice *message.Message) error {
		fmt.Println(string(invoice.Payload))
		stop()
		return nil
	})

	order := message.NewMessage(watermill.NewUUID(), []byte("4711"))
	order.Metadata.Set("Customer", "Café Müller")
	if err := publisher.Publish("orders", order); err != nil {
		return err
	}
	if err := router.Run(ctx); err != nil {
		return err
	}
	if errors.Is(ctx.Err(), context.Canceled) {
		return nil
	}
	return errors.New("no invoice has arrived")
}
