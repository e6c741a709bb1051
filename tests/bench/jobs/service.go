package main

import "context"

// replicas is the number of nodes, each of which must store the queue.
const replicas = 3

// starters has a function for each service that starts its nodes, and verifies their sync setting.
var starters = map[string]func(context.Context, *cluster) (service, error){
	"coracle":  startCoracle,
	"rabbitmq": startRabbitMQ,
	"nats":     startNATS,
}

// service is the part of a running cluster that differs between the products.
type service interface {
	version() string
	// createQueue creates a queue unless it exists, verifies its replicas, and connects a producer and a consumer to its leader.
	createQueue(ctx context.Context, s scenario) (queue, error)
}

// queue is safe for concurrent use.
type queue interface {
	// send returns once the service has confirmed that all bodies are durable.
	send(ctx context.Context, bodies [][]byte) error
	// work handles and then acknowledges jobs until ctx is done. At most limit deliveries are unacknowledged.
	work(ctx context.Context, limit int, handle func(body []byte)) error
	// length returns the number of messages that are waiting or unacknowledged.
	length(ctx context.Context) (int, error)
	disconnect()
}
