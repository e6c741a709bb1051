package coracle

import (
	"context"
	"errors"
	"time"

	"coracle.invalid/client/internal/wire"
)

const (
	// receiveWait stays below the timeouts of proxies, and reveals a dead connection.
	receiveWait = 20 * time.Second
	// separateAcksPeriod is how long acks travel alone after a proxy has rejected a receive with acks.
	separateAcksPeriod = 10 * time.Minute
	// withdrawalTimeout limits how long a shutdown waits for the cluster to withdraw its receive.
	withdrawalTimeout = 2 * time.Second
)

// receiveSession returns the session for the next receive, or nil if the worker has to do without one.
func (w *worker[M]) receiveSession() (*Session, error) {
	if w.session != nil {
		return w.session, w.session.Check()
	}
	if w.ownSession != nil && w.ownSession.Check() != nil {
		// The cluster may still have the session, and its position in the wait queue.
		w.ownSession.closeOnce()
		w.ownSession = nil
	}
	if !w.isSessionRequired && time.Now().Before(w.nextSession) {
		return nil, nil
	}
	if w.ownSession != nil {
		return w.ownSession, nil
	}

	ttl := defaultTTL
	session, err := w.client.openSession(w.receiving, &ttl, nil, nil)
	if !w.isSessionRequired && isAny(err, ErrQuotaExceeded, ErrDiskFull, ErrLimitReached) {
		// A full cluster needs its workers most.
		w.nextSession = time.Now().Add(receiveWait)
		return nil, nil
	}
	w.ownSession = session
	return session, err
}

// wait sends a receive that waits for messages. It also returns the session that it used, if any.
func (w *worker[M]) wait(terms *wire.Request) (*response, *Session, error) {
	session, err := w.receiveSession()
	if err != nil {
		return nil, nil, err
	}

	request := terms.Clone().Param("wait", receiveWait)
	if session != nil {
		request.Param("session", session.id)
	}
	if session != nil && w.keepsPosition {
		request.Param("keep", true)
	}
	if session != w.session {
		request.Param("detach", true)
	}

	response, err := w.waitInSession(request, session)
	if session == nil && isAny(err, ErrSessionRequired) {
		w.isSessionRequired = true
		return w.wait(terms)
	}
	return response, session, err
}

func (w *worker[M]) waitInSession(request *wire.Request, session *Session) (*response, error) {
	if session == w.session {
		return w.waitUntil(w.receiving, request)
	}

	// A proxy may keep a request open after its client has left, so only closing the session withdraws it for certain.
	// A loss of the session does not cancel the request, because its response may have deliveries that outlast it.
	ctx, cancel := context.WithCancel(context.WithoutCancel(w.waiting))
	defer cancel()
	defer context.AfterFunc(w.waiting, func() {
		_ = session.Close(w.withdrawing)
		cancel()
	})()

	response, err := w.waitUntil(ctx, request)
	if isSessionGone(err) {
		session.lose("it expired or another client closed it", err)
	}
	return response, err
}

// waitUntil sends a receive that waits until stop is done.
func (w *worker[M]) waitUntil(stop context.Context, request *wire.Request) (*response, error) {
	return w.sendReceive(stop, request, w.client.transport.planCall(request, time.Now()))
}

// sendReceive sends a receive, and withdraws it when stop is done.
func (w *worker[M]) sendReceive(stop context.Context, request *wire.Request, plan *callPlan) (*response, error) {
	transport := w.client.transport
	response, err := transport.sendPlanned(stop, request, plan)
	if failed, ok := errors.AsType[Error](err); !ok || failed.Effect() != EffectUnknown || w.receiving.Err() == nil {
		return response, err
	}

	// The response may have been in transit. The same key without the wait returns its messages, which are requeued.
	if request.Wait > 0 {
		request = request.WithWait(0)
	}
	ctx, cancel := context.WithTimeout(w.client.cleanup, withdrawalTimeout)
	defer cancel()
	response, err = transport.sendPlanned(ctx, request, &callPlan{key: plan.key, deadline: time.Now().Add(transport.timeout)})
	if isOutage(err) || ctx.Err() != nil {
		w.client.log.Warn("coracle: any messages of a canceled receive are left to time out", "from", w.label, "error", err)
	}
	return response, err
}

// attendPosition repeats an empty receive while a shutdown waits for the handlers. The position outlasts each receive, and
// without another one it would delay the next message.
func (w *worker[M]) attendPosition() {
	for w.wasEmpty && w.keepsPosition && w.ownSession != nil && w.waiting.Err() == nil {
		// After an error, closing the session still removes the position.
		_ = w.receive(min(w.freeHandlers(), maxBatch))
	}
}

// closeOwnSession withdraws the last receive.
func (w *worker[M]) closeOwnSession() {
	if w.ownSession == nil {
		return
	}
	// Closing continues in the background, and logs its own failure.
	_ = w.ownSession.Close(w.withdrawing)
}
