package coracle

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/clock"
	"coracle.invalid/client/internal/wire"
)

// lease is the time for which a delivery belongs to this worker. The mutex of its leases guards validUntil and expiry.
type lease struct {
	delivered
	// session is the one that the delivery is attached to, or nil.
	session *Session
	// valid is done when the delivery is lost.
	valid      context.Context
	end        context.CancelCauseFunc
	validUntil clock.Instant
	expiry     *clock.Timer
	// isAbandoned stops the renewals. The delivery lasts until validUntil.
	isAbandoned atomic.Bool
	// finished is closed when the delivery is settled or given up.
	finished chan struct{}
}

func newLease(d delivered, session *Session, validUntil clock.Instant) *lease {
	valid, end := context.WithCancelCause(context.Background())
	return &lease{delivered: d, session: session, valid: valid, end: end, validUntil: validUntil, finished: make(chan struct{})}
}

// leases renews all open deliveries of a worker together.
type leases struct {
	client     *Client
	label      string
	request    *wire.Request
	visibility time.Duration
	stop       context.CancelFunc

	mu   sync.Mutex
	open map[*lease]struct{}
}

// startLeases keeps renewing during the worker's shutdown, until stop is called.
func startLeases(c *Client, label string, renewal *wire.Request, visibility time.Duration) *leases {
	// A renewal is idempotent, and a key for each would only fill the server's store of results.
	renewal.IsKeyed = false
	l := &leases{
		client: c, label: "a delivery from " + label, request: renewal.Param("visibility", visibility),
		visibility: visibility, open: map[*lease]struct{}{},
	}
	var ctx context.Context
	ctx, l.stop = context.WithCancel(c.cleanup)
	c.tasks.start(func() { l.keepAlive(ctx) })
	return l
}

func (l *leases) keepAlive(ctx context.Context) {
	// Another cluster does not know the receipts, so a renewal there ends the deliveries.
	switched := make(chan struct{}, 1)
	defer l.client.transport.routes.affinity.onSwitch(func() { signal(switched) })()
	var delays backoff
	for due := clock.Now().Add(l.visibility / 3); clock.Sleep(ctx, due, switched); {
		due = clock.Now().Add(l.visibility / 3)
		l.mu.Lock()
		open := slices.Collect(maps.Keys(l.open))
		l.mu.Unlock()
		var failed error
		for batch := range slices.Chunk(slices.DeleteFunc(open, (*lease).needsNoRenewal), maxBatch) {
			if err := l.renew(ctx, batch); err != nil {
				failed = err
			}
		}
		if failed == nil || ctx.Err() != nil {
			delays = backoff{}
			continue
		}
		if delays.failures == 0 {
			l.client.log.Warn("coracle: "+l.label+" cannot be renewed, and is retried", "error", failed)
		}
		due = clock.Now().Add(max(min(delays.after(failed), l.visibility/12), retryAfter(failed)))
	}
}

// renew makes one renewal, which is as urgent as the batch's earliest expiry.
func (l *leases) renew(ctx context.Context, batch []*lease) error {
	left := l.visibility
	l.mu.Lock()
	for _, lease := range batch {
		left = min(left, lease.validUntil.Remaining())
	}
	l.mu.Unlock()
	response, err := l.client.transport.renewBatch(ctx, l.renewal(batch), l.visibility, left)
	return l.apply(batch, response, err)
}

func (l *lease) needsNoRenewal() bool { return l.valid.Err() != nil || l.isAbandoned.Load() }

func (l *leases) renewal(batch []*lease) *wire.Request {
	return l.request.Clone().JSON(receiptsOf(batch))
}

// confirm renews deliveries that have little or no known time left, before they are handed out.
func (l *leases) confirm(ctx context.Context, batch []*lease) error {
	if len(batch) == 0 {
		return nil
	}
	response, err := l.client.transport.send(ctx, l.renewal(batch))
	return l.apply(batch, response, err)
}

// apply records the result of a renewal.
func (l *leases) apply(batch []*lease, response *response, err error) error {
	settled, err := decoded[api.SettledMany](response, err)
	// A single stale receipt is an error response. Among several, it is an item that is not ok.
	if isAny(err, ErrReceiptStale, ErrQueueNotFound, ErrSubscriptionNotFound, ErrEpochChanged) {
		for _, lease := range batch {
			lease.end(claimLost(l.label, err))
		}
		return nil
	} else if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, item := range settled.Items {
		i := slices.IndexFunc(batch, func(lease *lease) bool { return lease.receipt == item.Receipt })
		if i < 0 {
			continue
		}
		if lease := batch[i]; !item.OK {
			lease.end(claimLost(l.label, ErrReceiptStale))
		} else {
			lease.validUntil = max(lease.validUntil, response.sent.Add(l.visibility))
		}
	}
	return nil
}

func (l *leases) add(lease *lease) {
	l.mu.Lock()
	l.open[lease] = struct{}{}
	l.mu.Unlock()
	l.expireWhenDue(lease)
}

// expireWhenDue ends a lease whose time has run out, or checks again when it would.
func (l *leases) expireWhenDue(lease *lease) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, isOpen := l.open[lease]; !isOpen {
		return
	}
	if lease.validUntil.Remaining() <= 0 {
		lease.end(claimLost(l.label, errors.New("it was not renewed in time")))
		return
	}
	lease.expiry = clock.AfterFunc(lease.validUntil, func() { l.expireWhenDue(lease) })
}

func (l *leases) remove(lease *lease) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.open, lease)
	if lease.expiry != nil {
		lease.expiry.Stop()
	}
}
