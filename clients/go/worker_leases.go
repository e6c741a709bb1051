package coracle

import (
	"context"
	"errors"
	"iter"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/clock"
	"coracle.invalid/client/internal/wire"
)

const never = clock.Instant(math.MaxInt64)

// lease is the time for which a delivery belongs to this worker. The mutex of its leases guards validUntil.
type lease struct {
	delivered
	group      *receivedGroup
	validUntil clock.Instant
	// ctx is the handler's context.
	ctx    context.Context
	cancel context.CancelCauseFunc
	isLost atomic.Bool
	// isHandled is set once the handler has returned or was skipped.
	isHandled atomic.Bool
	// isAbandoned stops the renewals. The delivery lasts until validUntil.
	isAbandoned atomic.Bool
}

func newLease(handling context.Context, d delivered, group *receivedGroup, validUntil clock.Instant) *lease {
	ctx, cancel := context.WithCancelCause(handling)
	return &lease{delivered: d, group: group, validUntil: validUntil, ctx: ctx, cancel: cancel}
}

// lose cancels the handler of a delivery that no longer belongs to this worker.
func (l *lease) lose(cause error) {
	l.isLost.Store(true)
	l.cancel(cause)
}

// leases renews all open deliveries of a worker together, and ends those that expire with one timer.
type leases struct {
	hedger       hedger
	client       *Client
	label        string
	request      *wire.Request
	visibility   time.Duration
	stopRenewing context.CancelFunc

	mu   sync.Mutex
	open map[*lease]struct{}
	// expiry is nil, or fires at expiryAt, which is no later than the end of any open lease.
	expiry   *clock.Timer
	expiryAt clock.Instant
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
	l.hedger.transport = c.transport
	ctx, l.stopRenewing = context.WithCancel(c.cleanup)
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
			// The next renewal must not wait for the application's log handler.
			go l.client.log.Warn("coracle: "+l.label+" cannot be renewed, and is retried", "error", failed)
		}
		due = clock.Now().Add(min(delays.after(failed), l.visibility/12))
	}
}

func (l *leases) renew(ctx context.Context, batch []*lease) error {
	expiry := clock.Now().Add(l.visibility * 2 / 3)
	response, err := l.hedger.send(ctx, l.renewal(batch), l.visibility, expiry.Remaining)
	return l.apply(batch, response, err)
}

func (l *lease) needsNoRenewal() bool { return l.isLost.Load() || l.isAbandoned.Load() }

func (l *leases) renewal(batch []*lease) *wire.Request {
	return l.request.Clone().JSON(receiptsOf(batch))
}

// confirm renews deliveries that have little time left, before they are handed out.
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
			lease.lose(claimLost(l.label, err))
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
			lease.lose(claimLost(l.label, ErrReceiptStale))
		} else {
			lease.validUntil = max(lease.validUntil, response.sent.Add(l.visibility))
		}
	}
	return nil
}

// add starts to renew leases, and returns how many of them are already lost.
func (l *leases) add(batch []*lease) (lost int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, lease := range batch {
		l.open[lease] = struct{}{}
	}
	return l.expire(slices.Values(batch))
}

// expire ends the leases whose time has run out, and makes the timer cover the others. It returns how many are lost, and
// needs the mutex.
func (l *leases) expire(leases iter.Seq[*lease]) (lost int) {
	now := clock.Now()
	earliest := never
	for lease := range leases {
		if lease.validUntil <= now && !lease.isLost.Load() {
			lease.lose(claimLost(l.label, errors.New("it was not renewed in time")))
		}
		if lease.isLost.Load() {
			lost++
		} else {
			earliest = min(earliest, lease.validUntil)
		}
	}

	if earliest != never && (l.expiry == nil || earliest < l.expiryAt) {
		l.stopTimer()
		l.expiry = clock.AfterFunc(earliest, l.expireAll)
		l.expiryAt = earliest
	}
	return lost
}

func (l *leases) expireAll() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stopTimer()
	l.expire(maps.Keys(l.open))
}

func (l *leases) stopTimer() {
	if l.expiry != nil {
		l.expiry.Stop()
		l.expiry = nil
	}
}

func (l *leases) remove(batch []*lease) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, lease := range batch {
		delete(l.open, lease)
	}
}

// stop ends the renewals and the timer, once no lease is open.
func (l *leases) stop() {
	l.stopRenewing()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stopTimer()
}
