package coracle

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/clock"
	"coracle.invalid/client/internal/wire"
)

// receivedGroup is what the deliveries of one receive share.
type receivedGroup struct {
	// session is the one that the deliveries are attached to, or nil.
	session *Session
	// open counts the deliveries that are neither settled nor given up, and cleanups run when none is left.
	open     atomic.Int64
	cleanups []func()
}

func (g *receivedGroup) finishOne() {
	if g.open.Add(-1) > 0 {
		return
	}
	for _, cleanup := range g.cleanups {
		cleanup()
	}
}

// startHandlers starts a handler for each message that a receive in the given session has returned.
func (w *worker[M]) startHandlers(received *batch[M], response *response, session *Session) error {
	if received.Session == "" {
		session = w.session
	} else {
		w.isSessionRequired = true
	}
	group := &receivedGroup{session: session}
	leases, doubtful := w.newLeases(received.Items, response, group)

	// After an empty result, the next receive has to wait. A renewal could delay it.
	if len(leases) > 0 && len(doubtful) == 0 && w.receiving.Err() == nil {
		w.acks.hold()
	} else {
		w.releaseAcks()
	}

	err := w.leases.confirm(w.receiving, doubtful)
	if late := w.leases.add(leases); late > 0 && w.receiving.Err() == nil {
		w.client.log.Warn("coracle: messages arrived after their delivery had ended, and are skipped; raise the visibility "+
			"timeout above the time that a response takes, or they become dead letters", "from", w.label, "count", late)
	}

	if len(leases) > 0 {
		w.open(group, leases)
	}
	for i, lease := range leases {
		go w.process(received.Items[i], lease)
	}
	return err
}

// reportGap calls OnGap, which may take long. So it has to follow startHandlers for all receives that were in flight, or
// their deliveries would not be renewed meanwhile.
func (w *worker[M]) reportGap(gap api.Gap) {
	w.releaseAcks()
	if w.onGap != nil {
		w.onGap(gap)
	} else {
		w.client.log.Warn("coracle: retention removed undelivered messages", "from", w.label, "after", gap.From, "to", gap.To)
	}
}

// newLeases returns a lease for each message, and those among them that have little time left.
func (w *worker[M]) newLeases(messages []*M, response *response, group *receivedGroup) (all, doubtful []*lease) {
	now := clock.Now()
	visibility := w.leases.visibility
	waited, _ := time.ParseDuration(response.header.Get("Coracle-Waited"))
	since := min(response.sent.Add(waited), now)

	all = make([]*lease, len(messages))
	for i, message := range messages {
		d := w.prepare(message)
		all[i] = newLease(w.handling, d, group, since.Add(d.validFor))
		if all[i].validUntil < now.Add(visibility/2) {
			doubtful = append(doubtful, all[i])
		}
	}
	return all, doubtful
}

// open counts the deliveries of a receive as running, until each has been passed to finish.
func (w *worker[M]) open(group *receivedGroup, leases []*lease) {
	w.busy.Add(int64(len(leases)))
	group.open.Store(int64(len(leases)))

	if session := group.session; session != nil {
		stop := context.AfterFunc(session.alive, func() { w.loseWithSession(session, leases) })
		// Closing the session ends its deliveries, so it has to wait for their handlers.
		group.cleanups = append(group.cleanups, func() { stop() }, session.blocks.enter())
	}
	group.cleanups = append(group.cleanups, w.handlers.enter(), w.client.tasks.enter())
}

func (w *worker[M]) loseWithSession(session *Session, leases []*lease) {
	// Closing the client is a shutdown of the worker, and not a loss.
	if session != w.session && isClosed(session.alive) {
		return
	}
	for _, lease := range leases {
		if !lease.isHandled.Load() {
			lease.lose(claimLost(w.leases.label, context.Cause(session.alive)))
		}
	}
}

// finish ends the worker's responsibility for deliveries that it has settled or given up.
func (w *worker[M]) finish(batch ...*lease) {
	w.leases.remove(batch)
	for _, lease := range batch {
		lease.group.finishOne()
	}
}

// process runs the handler and settles the delivery, however the handler ends.
func (w *worker[M]) process(message *M, lease *lease) {
	nack := w.uncountedNack
	isDone := false
	defer func() {
		lease.isHandled.Store(true)
		lease.cancel(nil)
		if isDone {
			w.acknowledge(lease)
			return
		}
		if nack == w.uncountedNack {
			w.requeueUncounted(lease)
			return
		}
		if nack != nil {
			// Each failure has its own reason and delay, so these nacks are not combined.
			w.settle(nack, lease)
		}
		w.finish(lease)
		w.free(1)
	}()
	session := lease.group.session
	if w.receiving.Err() != nil || lease.isLost.Load() || session != nil && session.Check() != nil {
		return
	}

	ctx, endLimit := w.limitTime(lease.ctx, lease)
	err := errGoexit
	defer func() {
		overrun := endLimit()
		if value := recover(); value != nil {
			err = fmt.Errorf("panic: %v", value)
			w.client.log.Error("coracle: a handler panicked", "from", w.label, "error", err, "stack", string(debug.Stack()))
		}
		switch {
		case err == nil:
			isDone = true
		case lease.isLost.Load():
			// The server counts the timeout itself.
			nack = nil
		case overrun != nil:
			nack = w.requeueFailed(lease, fmt.Errorf("%w: %w", overrun, err))
		case !w.isCuttingOff():
			nack = w.requeueFailed(lease, err)
		}
	}()
	err = w.handle(ctx, message)
}

var errGoexit = errors.New("the handler called runtime.Goexit")

// limitTime applies the [TimeLimit] to one handler. When the handler has returned, end reports whether it was exceeded.
func (w *worker[M]) limitTime(ctx context.Context, lease *lease) (_ context.Context, end func() error) {
	if w.timeLimit == 0 {
		return ctx, func() error { return nil }
	}

	deadline, overrun := time.Now().Add(w.timeLimit), timeLimitError(w.timeLimit)
	report := sync.OnceFunc(func() {
		lease.isAbandoned.Store(true)
		w.client.log.Warn("coracle: a handler has exceeded its time limit", "from", w.label, "limit", w.timeLimit)
	})
	timer := time.AfterFunc(w.timeLimit, report)
	ctx, cancel := context.WithDeadlineCause(ctx, deadline, overrun)

	return ctx, func() error {
		timer.Stop()
		cancel()
		// A handler can notice its deadline before either timer has fired.
		if time.Now().Before(deadline) {
			return nil
		}
		report()
		return overrun
	}
}

// isCuttingOff reports whether the shutdown is interrupting handlers. A handler can notice that through another context
// or a closed client before its own context is canceled.
func (w *worker[M]) isCuttingOff() bool {
	return w.handling.Err() != nil || w.client.open.Err() != nil || w.grace <= 0 && w.receiving.Err() != nil
}

func (w *worker[M]) requeueFailed(lease *lease, cause error) *wire.Request {
	reason := strings.Join(strings.Fields(cause.Error()), " ")
	request := w.request("/nack").Param("reason", strings.ToValidUTF8(reason[:min(len(reason), maxReasonBytes)], ""))
	if _, isPermanent := errors.AsType[permanentError](cause); isPermanent {
		return request.Param("fatal", true)
	}
	if delay, isPostponed := errors.AsType[postponedError](cause); isPostponed {
		return request.Param("count", false).Param("delay", max(time.Duration(delay), 0))
	}

	// A full quota or disk is not the message's fault, and would turn the whole backlog into dead letters.
	if errors.Is(cause, ErrQuotaExceeded) || errors.Is(cause, ErrDiskFull) {
		return request.Param("count", false).Param("delay", 5*time.Second)
	}
	// Without a delay, all attempts would be used up within a second. The jitter spreads out those that failed together.
	if w.hasRetryPolicy == nil || !w.hasRetryPolicy(w.handling) {
		longest := min(time.Second<<min(max(lease.deliveries-1, 0), 6), time.Minute)
		request.Param("delay", longest-rand.N(longest/3))
	}
	return request
}
