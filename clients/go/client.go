// Package coracle is the client for Coracle, a coordination service with keys, locks, elections, queues, topics and
// service discovery.
//
// Create one [Client] per process and share it. It retries failed calls, fails over between nodes and applies each
// change at most once. Methods such as [Client.Lock] return cheap handles and send nothing.
//
//	client, err := coracle.FromEnv()
//	if err != nil {
//		return err
//	}
//	defer client.Close()
//
//	return client.Lock("deploy").Run(ctx, func(ctx context.Context, fence coracle.Fence) error {
//		_, err := client.KV().Put(ctx, "deployed", coracle.Text("1.4.2"), fence)
//		return err
//	})
//
// A call that waits, such as acquiring a lock, waits until its context is done unless you pass [Wait]. The context of
// a call that returns a session, claim, registration or mirror limits only that call, not the result's lifetime.
//
// Every error implements [Error]. Use [errors.Is] with the Err values, and [errors.As] with the error types.
package coracle

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/wire"
)

// Version is the version of this module.
const Version = "0.1.8"

// closeTimeout limits how long shutting down waits for canceled blocks and for the cluster.
const closeTimeout = 5 * time.Second

// Client is a connection to a Coracle cluster. It is safe for concurrent use.
type Client struct {
	transport *transport
	log       *slog.Logger
	releases  pendingReleases
	renewer   *renewer
	losses    lossChannels
	combiner  combiner
	tasks     taskGroup
	// blockedSessions counts the closed sessions that are waiting for a block to return.
	blockedSessions atomic.Int64
	// resolvers has a *loadingResolver for each service that a RoundTripper has called.
	resolvers sync.Map

	// open is done when Close starts. Calls and renewals end with it.
	open     context.Context
	stopOpen context.CancelCauseFunc
	// cleanup is done when Close gives up. Requests that release something end with it.
	cleanup     context.Context
	stopCleanup context.CancelCauseFunc
	closeOnce   func() error
}

// New returns a client. It checks the configuration, but reads no file and opens no connection.
func New(config Config) (*Client, error) {
	endpoints, err := config.validate()
	if err != nil {
		return nil, err
	}
	config.Logger = cmp.Or(config.Logger, slog.Default())
	c := &Client{transport: newTransport(&config, endpoints), log: config.Logger}
	c.combiner = combiner{isDisabled: config.DisableCombinedSends, outboxes: map[object]*outbox{}}
	c.open, c.stopOpen = context.WithCancelCause(context.Background())
	c.cleanup, c.stopCleanup = context.WithCancelCause(hurriedBy(context.Background(), c.open))
	c.renewer = newRenewer(c)
	c.closeOnce = sync.OnceValue(c.shutDown)
	return c, nil
}

// FromEnv returns a client that is configured by [ConfigFromEnv].
func FromEnv() (*Client, error) {
	config, err := ConfigFromEnv()
	if err != nil {
		return nil, err
	}
	return New(config)
}

// API returns the plain calls for every operation, including those that administer the cluster.
func (c *Client) API() *api.Client { return api.NewClient(c.call) }

// Close cancels running calls, blocks and handlers, releases every claim, deregisters every instance, and closes all
// connections. It returns an error if this takes over five seconds, and what remains then expires with its TTL.
//
// A claim is never released while its block is running. It is no longer renewed, and if the block does not return in
// time, the error is a [StillRunningError].
func (c *Client) Close() error { return c.closeOnce() }

func (c *Client) shutDown() (err error) {
	cause := closed("the client is closed")
	c.stopOpen(cause)
	if !c.tasks.wait(closeTimeout) {
		err = &UnreachableError{newBase(ErrUnreachable, nil,
			"closing did not finish within %s: what is still held expires with its TTL", closeTimeout)}
		if c.blockedSessions.Load() > 0 {
			err = stillRunning("the client")
		}
	}
	c.stopCleanup(cause)
	c.transport.routes.close()
	c.tasks.wait(time.Second)
	return err
}

// String returns the client's URLs.
func (c *Client) String() string {
	return fmt.Sprintf("coracle.Client%v", c.transport.routes.endpoints)
}

// GoString returns the same as String.
func (c *Client) GoString() string { return c.String() }

// send makes a call that ends when the client is closed.
func (c *Client) send(ctx context.Context, request *wire.Request) (*response, error) {
	ctx, stop := either(ctx, c.open)
	defer stop()
	return c.transport.send(ctx, request)
}

func (c *Client) call(ctx context.Context, request *wire.Request, result any) error {
	response, err := c.send(ctx, request)
	if err != nil || (response.isEmpty() && (request.IsRead() || request.Wait > 0)) {
		return err
	}
	return response.decode(result)
}

// fetch makes a call whose response must have a body.
func fetch[T any](ctx context.Context, c *Client, request *wire.Request) (*T, error) {
	return decoded[T](c.send(ctx, request))
}

// do makes a call for its effect. The response is still decoded, so that a foreign "200 OK" is not taken for success.
func (c *Client) do(ctx context.Context, request *wire.Request) error {
	_, err := fetch[struct{}](ctx, c, request)
	return err
}
