package coracle

import (
	"context"
	"io"
	"net/http"
	"sync/atomic"
	"time"
)

// proofLifetime is below idleTimeout, because a pool would replace a closed connection with an unproven one.
const proofLifetime = 8 * time.Second

// connection is a pool that one request uses at a time, so that it has a single connection.
type connection struct {
	pool      *http.Transport
	address   atomic.Int64
	responded time.Time
}

// provenConnections has the connections that have responded since the silence began. They outlast a failover.
type provenConnections struct {
	idle chan *connection
	// proofs changes with each proof. isFutile means that there has been none since a failed probe began.
	proofs   atomic.Int64
	isFutile atomic.Bool
}

// take returns an idle connection, or nil.
func (p *provenConnections) take() *connection {
	for {
		select {
		case idle := <-p.idle:
			if time.Since(idle.responded) < proofLifetime {
				return idle
			}
		default:
			return nil
		}
	}
}

func (p *provenConnections) clear() {
	p.isFutile.Store(false)
	for idle := p.take(); idle != nil; idle = p.take() {
		idle.pool.CloseIdleConnections()
	}
}

// newConnection skips that many addresses after the current one.
func (r *routes) newConnection(skipped int) (_ *connection, err error) {
	route := r.active.Load()
	created := new(connection)
	created.address.Store(route.address.Load() + int64(skipped))
	created.pool, err = route.newPool(&created.address)
	return created, err
}

// keep offers a connection to all attempts if its whole response, which may be nil, is proof of a working node.
func (r *routes) keep(used *connection, head *http.Response) bool {
	if head == nil || head.StatusCode == http.StatusGone || head.StatusCode >= http.StatusInternalServerError {
		used.pool.CloseIdleConnections()
		return false
	}

	used.responded = time.Now()
	r.proven.proofs.Add(1)
	r.proven.isFutile.Store(false)
	r.active.Load().address.Store(used.address.Load())
	select {
	case r.proven.idle <- used:
	default:
		used.pool.CloseIdleConnections()
	}
	return true
}

// connectionFor returns the first proven connection from any source. If probes are futile, it returns a new one, except
// to a wait or stream, which would stay at a silent node for its whole length.
func (t *transport) connectionFor(ctx context.Context, isLong bool) (*connection, error) {
	if idle := t.routes.proven.take(); idle != nil {
		return idle, nil
	}

	ctx, giveUp := context.WithCancel(ctx)
	defer giveUp()
	go t.probeUntil(ctx, giveUp, isLong)

	select {
	case idle := <-t.routes.proven.idle:
		return idle, nil
	case <-ctx.Done():
		return t.routes.newConnection(0)
	}
}

// probeUntil probes new connections at growing intervals, until ctx is done or no proof is needed.
func (t *transport) probeUntil(ctx context.Context, giveUp func(), isLong bool) {
	defer giveUp()
	for sent := 0; ctx.Err() == nil && t.routes.balancer.needsProof(); sent++ {
		if !isLong && t.routes.proven.isFutile.Load() {
			return
		}
		go t.probeNew(sent)
		sleep(ctx, searchInterval<<min(sent, 3))
	}
}

// probeNew probes a new connection. The probe outlasts the attempt that needed it.
func (t *transport) probeNew(skipped int) {
	ctx, cancel := context.WithTimeout(t.routes.open, attemptTimeout)
	defer cancel()
	proofs := t.routes.proven.proofs.Load()
	if created, err := t.routes.newConnection(skipped); err == nil {
		t.prove(ctx, created)
	}
	if t.routes.proven.proofs.Load() == proofs {
		t.routes.proven.isFutile.Store(true)
	}
}

func (t *transport) prove(ctx context.Context, probed *connection) bool {
	return t.routes.keep(probed, t.probePool(ctx, t.routes.active.Load(), probed.pool))
}

// notifyingBody calls atEnd once the response has been read to its end.
type notifyingBody struct {
	io.ReadCloser
	atEnd func()
}

func (b notifyingBody) Read(buffer []byte) (int, error) {
	count, err := b.ReadCloser.Read(buffer)
	if err == io.EOF {
		b.atEnd()
	}
	return count, err
}
