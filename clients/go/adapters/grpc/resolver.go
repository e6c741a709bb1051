// Package coraclegrpc is a gRPC name resolver that follows the healthy instances of a Coracle service.
//
//	conn, err := grpc.NewClient("coracle:///web",
//		grpc.WithResolvers(coraclegrpc.NewBuilder(client)),
//		grpc.WithDefaultServiceConfig(`{"loadBalancingConfig":[{"round_robin":{}}]}`),
//		grpc.WithTransportCredentials(credentials))
//
// A target can select instances with the parameters tag, zone, version and meta.NAME, and one of their named ports with
// port, as in "coracle:///web?zone=east&port=grpc".
//
// The resolver supplies no service config, because that would replace the application's, including its retry policies.
package coraclegrpc

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"google.golang.org/grpc/grpclog"
	"google.golang.org/grpc/resolver"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/api"
)

// Scheme is the URL scheme of the targets that this package resolves.
const Scheme = "coracle"

// These bound the pause after a failure that the client does not retry by itself, such as a missing permission.
const (
	minRetryDelay = 250 * time.Millisecond
	maxRetryDelay = 5 * time.Second
)

var logger = grpclog.Component(Scheme)

// NewBuilder returns a builder for grpc.WithResolvers or [resolver.Register]. Any number of connections can share it.
// Close them before the client.
func NewBuilder(client *coracle.Client) resolver.Builder { return builder{client, time.After} }

type builder struct {
	client *coracle.Client
	// after is [time.After], except in tests.
	after func(time.Duration) <-chan time.Time
}

func (builder) Scheme() string { return Scheme }

func (b builder) Build(target resolver.Target, conn resolver.ClientConn, _ resolver.BuildOptions) (resolver.Resolver, error) {
	f := &follower{builder: b, conn: conn, target: target.URL.Redacted(), stopped: make(chan struct{})}
	var err error
	if b.client == nil {
		return nil, f.failure(errors.New("the client that was passed to NewBuilder is nil"))
	} else if f.selection, err = parseTarget(target); err != nil {
		return nil, f.failure(err)
	}
	var ctx context.Context
	ctx, f.stop = context.WithCancel(context.Background())
	go f.run(ctx)
	return f, nil
}

// follower passes each change of a service to one gRPC connection.
type follower struct {
	selection
	builder
	conn    resolver.ClientConn
	target  string
	stop    context.CancelFunc
	stopped chan struct{}
	// logged is the latest problem, until there is an update without one.
	logged string
}

// ResolveNow does nothing, because changes arrive as they happen.
func (*follower) ResolveNow(resolver.ResolveNowOptions) {}

func (f *follower) Close() {
	f.stop()
	<-f.stopped
}

func (f *follower) run(ctx context.Context) {
	defer close(f.stopped)
	for delay := minRetryDelay; ; delay = min(2*delay, maxRetryDelay) {
		local, err := f.client.Service(f.service).Resolver(ctx, f.filters...)
		if err == nil {
			delay = minRetryDelay
			err = f.follow(ctx, local)
		}
		if ctx.Err() != nil {
			return
		}

		// gRPC keeps using the addresses that it has.
		f.conn.ReportError(f.failure(err))
		if errors.Is(err, coracle.ErrClosed) || errors.Is(err, coracle.ErrInvalid) {
			return
		}
		select {
		case <-f.after(delay/2 + rand.N(delay/2)):
		case <-ctx.Done():
			return
		}
	}
}

// follow returns why the updates have stopped. An outage does not stop them.
func (f *follower) follow(ctx context.Context, local *coracle.Resolver) error {
	defer local.Close()
	for {
		changed := local.Changed()
		f.update(local.Instances())
		select {
		case <-changed:
		case <-local.Done():
			return local.Err()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (f *follower) update(instances []api.Instance) {
	addresses, err := f.addresses(instances)
	// Otherwise pick_first would send all clients to the same instance. It keeps a connection whose address remains.
	rand.Shuffle(len(addresses), func(i, j int) { addresses[i], addresses[j] = addresses[j], addresses[i] })
	// An error asks for another resolution, which would have the same result.
	_ = f.conn.UpdateState(resolver.State{Addresses: addresses})
	if err == nil {
		f.logged = ""
	} else if err = f.failure(err); len(addresses) == 0 {
		f.conn.ReportError(err)
	}
}

// failure adds the target to an error and logs it, because round_robin leaves the cause out of a call's status.
func (f *follower) failure(cause error) error {
	err := fmt.Errorf("resolving %s: %w", f.target, cause)
	if err.Error() != f.logged {
		f.logged = err.Error()
		logger.Error(err)
	}
	return err
}
