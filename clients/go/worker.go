package coracle

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/wire"
)

const (
	// defaultVisibility applies if the queue does not exist yet, or the worker may not read its settings.
	defaultVisibility = 30 * time.Second
	// maxBatch is the server's limit for the messages of a receive and the receipts of a renewal or ack.
	maxBatch       = 100
	maxReasonBytes = 250
)

// Permanent marks a handler's error as one that a retry cannot fix. The message becomes a dead letter immediately.
func Permanent(err error) error {
	if err == nil {
		return nil
	}
	return permanentError{err}
}

type permanentError struct{ error }

func (e permanentError) Unwrap() error { return e.error }

// Postpone returns the error with which a handler requeues its message without counting a delivery. The delay must be
// shorter than the queue's retention, if it has one.
func Postpone(delay time.Duration) error { return postponedError(delay) }

type postponedError time.Duration

func (e postponedError) Error() string {
	return "the handler postponed the job by " + time.Duration(e).String()
}

// timeLimitError is the cause of the context of a handler that has exceeded its [TimeLimit].
type timeLimitError time.Duration

func (e timeLimitError) Error() string {
	return fmt.Sprintf("the handler exceeded its time limit of %s", time.Duration(e))
}

func (timeLimitError) Unwrap() error { return context.DeadlineExceeded }

// delivered is what a worker needs to know about a message.
type delivered struct {
	receipt    string
	deliveries int64
	validFor   time.Duration
}

// deliverySource is a queue or subscription with messages of type M.
type deliverySource[M any] struct {
	label   string
	request func(action string) *wire.Request
	prepare func(*M) delivered
	// configuredVisibility reads the setting of the queue or subscription.
	configuredVisibility func(context.Context) (api.Duration, error)
	// keepsPosition is set if a receive can keep its position in the wait queue for the next one.
	keepsPosition bool
	// hasRetryPolicy reports whether the server delays failed messages by itself.
	hasRetryPolicy func(context.Context) bool
}

// worker receives as many messages as it has free handlers.
type worker[M any] struct {
	deliverySource[M]
	*settings
	client *Client
	handle func(context.Context, *M) error
	// uncountedNack requeues a message that has not failed. All handlers share it, so it must not be modified.
	uncountedNack *wire.Request
	// leases is nil until the visibility timeout is known.
	leases *leases
	// receiving is done when the shutdown starts, and handling when it cancels the handlers.
	receiving, handling context.Context
	// waiting is done once the shutdown has no open delivery left, or the client closes.
	waiting context.Context
	// withdrawing is done when the shutdown no longer waits for its session to close.
	withdrawing context.Context
	// ownSession is nil while the worker has none. It does not try to open one before nextSession.
	ownSession  *Session
	nextSession time.Time
	// separateAcksUntil is when to put acks into a receive again after a proxy has rejected that.
	separateAcksUntil time.Time
	// isSessionRequired is set once the server has shown that it identifies its one consumer by a session.
	isSessionRequired bool
	// wasEmpty is whether the last receive has waited, and succeeded without a message.
	wasEmpty bool
	// hasBacklog is whether the last receives have returned as many messages as they requested.
	hasBacklog bool
	// busy counts the open deliveries. wake is signaled when that falls, or an ack waits for the next receive.
	busy     atomic.Int64
	wake     chan struct{}
	handlers taskGroup
	acks     settlements
	requeues settlements
}

func work[M any](
	ctx context.Context, c *Client, source deliverySource[M], handle func(context.Context, *M) error,
	options []Option, moreOptions string,
) error {
	check := source.request("/receive")
	s := parseOptions(check, options, "Concurrency Visibility TimeLimit ShutdownGrace"+moreOptions)
	switch {
	case check.Err != nil:
		return invalid("%v", check.Err)
	case handle == nil:
		return invalid("the handler for %s is nil", source.label)
	case s.concurrency < 1:
		return invalid("a worker needs a concurrency of at least 1, not %d", s.concurrency)
	case s.timeLimit < 0:
		return invalid("a worker needs a time limit of at least 0, not %s", s.timeLimit)
	case s.visibility != nil && *s.visibility < time.Second:
		return invalid("a worker needs a visibility of at least 1s, not %s", *s.visibility)
	}

	w := &worker[M]{deliverySource: source, settings: s, client: c, handle: handle, wake: make(chan struct{}, 1)}
	w.uncountedNack = w.request("/nack").Param("count", false).Param("delay", time.Duration(0))
	var stopReceiving, stopHandling, unlink context.CancelFunc
	w.receiving, stopReceiving = either(ctx, c.open)
	w.handling, stopHandling = outlasting(context.WithoutCancel(ctx), w.receiving, s.grace)
	defer stopHandling()
	w.handling, unlink = either(w.handling, c.open)
	defer unlink()
	defer func() {
		if w.leases != nil {
			w.leases.stop()
		}
	}()

	var stopWaiting, stopWithdrawing context.CancelFunc
	w.waiting, stopWaiting = either(context.WithoutCancel(ctx), c.open)
	w.withdrawing, stopWithdrawing = outlasting(context.Background(), w.waiting, withdrawalTimeout)
	defer stopWithdrawing()
	context.AfterFunc(w.receiving, func() {
		w.releaseAcks()
		w.handlers.waitUntil(context.Background())
		stopWaiting()
	})

	err := w.receiveAll()
	stopReceiving()
	w.releaseAcks()
	w.attendPosition()
	w.handlers.waitUntil(context.Background())
	w.closeOwnSession()

	if c.open.Err() != nil && ctx.Err() == nil {
		return interrupted(c.open, "the worker")
	}
	return err
}

func (w *worker[M]) receiveAll() error {
	var delays backoff
	for {
		// Only this goroutine raises the count, so the handlers stay free.
		for w.freeHandlers() <= 0 && w.acks.held() == 0 && w.receiving.Err() == nil {
			select {
			case <-w.wake:
			case <-w.receiving.Done():
			}
		}
		if w.receiving.Err() != nil {
			return nil
		}

		var err error
		if w.leases == nil {
			err = w.prepareLeases()
		} else if acks, session := w.takeAcks(); session != nil {
			err = w.receiveWithAcks(acks, session)
		} else if free := w.freeHandlers(); free > 0 {
			err = w.receive(min(free, maxBatch))
		}

		switch {
		case w.receiving.Err() != nil:
			return nil
		case err == nil:
			delays = backoff{}
			continue
		case w.session == nil && isAny(err, ErrSessionExpired, ErrSessionLost):
			// The next receive has a new session.
		case !w.client.transport.mayPass(err) && !isTemporary(err) && !isAny(err, ErrNotConsumer):
			w.client.log.Warn("coracle: a worker has stopped", "from", w.label, "error", err)
			return err
		}

		w.client.log.Warn("coracle: a worker cannot receive, and keeps trying", "from", w.label, "error", err)
		sleep(w.receiving, delays.after(err))
	}
}

func (w *worker[M]) freeHandlers() int { return w.concurrency - int(w.busy.Load()) }

func (w *worker[M]) free(handlers int) {
	w.busy.Add(-int64(handlers))
	signal(w.wake)
}

func (w *worker[M]) prepareLeases() error {
	visibility := w.visibility
	if visibility == nil {
		configured, err := w.configuredVisibility(w.receiving)
		if err != nil && !isAny(err, ErrQueueNotFound, ErrPermissionDenied) {
			return err
		}
		timeout := cmp.Or(time.Duration(configured), defaultVisibility)
		visibility = &timeout
	}
	w.leases = startLeases(w.client, w.label, w.request("/renew"), *visibility)
	return nil
}

// batch is the response to a receive.
type batch[M any] struct {
	Items []*M          `json:"items"`
	Acks  []api.Settled `json:"acks"`
	Gap   *api.Gap      `json:"gap"`
	// Session is set if the deliveries end with the session of the receive.
	Session string `json:"session"`
}

func (w *worker[M]) receiveRequest(limit int) *wire.Request {
	request := w.request("/receive").Param("max", limit).Param("visibility", w.leases.visibility)
	w.applyParams(request)
	return request
}

// receive makes one call that waits, and starts a handler for each message.
func (w *worker[M]) receive(limit int) error {
	// Closing the client waits until the messages in transit are requeued.
	defer w.client.tasks.enter()()

	w.wasEmpty = false
	w.hasBacklog = false
	response, session, err := w.wait(w.receiveRequest(limit))
	received, err := decodeBatch[M](response, err)
	if isAny(err, ErrSubscriptionBusy) {
		// Another session was the exclusive consumer for the whole wait.
		return nil
	} else if err != nil {
		return err
	}

	w.wasEmpty = len(received.Items) == 0
	w.hasBacklog = len(received.Items) == limit
	err = w.startHandlers(received, response, session)
	if received.Gap != nil {
		w.reportGap(*received.Gap)
	}
	return err
}
