package coracle

import (
	"context"
	"time"

	"coracle.invalid/client/internal/wire"
)

const (
	// receiveWait stays below the timeouts of proxies, and reveals a dead connection.
	receiveWait = 20 * time.Second
	// keepRetryInterval is how long a worker assumes that the server is too old to keep its position.
	keepRetryInterval = 10 * time.Minute
	// maxSessionConcurrency stays clear of the 1,000 items that can be attached to a session.
	maxSessionConcurrency = 900
	maxSessionTTL         = 24 * time.Hour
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
	if w.ownSession != nil || w.concurrency > maxSessionConcurrency || time.Now().Before(w.nextSession) {
		return w.ownSession, nil
	}
	// With a renewal every third of this TTL, the session outlasts any outage that a delivery would.
	ttl := min(max(w.leases.visibility*3/2, defaultTTL), maxSessionTTL)
	session, err := w.client.openSession(w.receiving, &ttl, nil, nil)
	if isAny(err, ErrQuotaExceeded, ErrDiskFull, ErrLimitReached) {
		// A full cluster needs its workers most.
		w.nextSession = time.Now().Add(receiveWait)
		return nil, nil
	}
	w.ownSession = session
	return session, err
}

// wait sends a receive that waits for messages. The session may be nil.
func (w *worker[M]) wait(request *wire.Request, session *Session) (*response, error) {
	request.Param("wait", receiveWait)
	if session == nil {
		return w.waitUntilShutdown(request)
	}
	request.Param("session", session.id)
	if w.keepsPosition && time.Now().After(w.nextKeep) {
		response, err := w.waitInSession(request.Clone().Param("keep", true), session)
		if !isAny(err, ErrUnknownParameter) {
			return response, err
		}
		w.nextKeep = time.Now().Add(keepRetryInterval)
	}
	return w.waitInSession(request, session)
}

func (w *worker[M]) waitInSession(request *wire.Request, session *Session) (*response, error) {
	if session == w.session {
		return w.waitUntilShutdown(request)
	}
	// A proxy may keep a request open after its client has left, so only closing the session withdraws it for certain.
	// That would also end the open deliveries. Until they are settled, the worker listens and requeues what it gets.
	ctx, stop := either(w.waiting, session.alive)
	defer stop()
	response, err := w.client.transport.send(ctx, request)
	if isSessionGone(err) {
		session.lose("it expired or another client closed it", err)
	}
	if err != nil && session.Check() != nil {
		return nil, session.Check()
	}
	return response, err
}

// waitUntilShutdown sends a receive whose session, if any, the worker cannot close.
func (w *worker[M]) waitUntilShutdown(request *wire.Request) (*response, error) {
	key := w.client.transport.newKey()
	response, err := w.client.transport.sendWithKey(w.receiving, request, &key)
	if failed, ok := as[Error](err); ok && failed.Effect() == EffectUnknown && w.receiving.Err() != nil {
		// The response may have been in transit. The same key without the wait returns its messages, which are requeued.
		ctx, cancel := context.WithTimeout(w.client.cleanup, withdrawalTimeout)
		defer cancel()
		if response, err = w.client.transport.sendWithKey(ctx, request.WithWait(0), &key); isOutage(err) || ctx.Err() != nil {
			w.client.log.Warn("coracle: any messages of a canceled receive are left to time out", "from", w.label, "error", err)
		}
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

// closeOwnSession withdraws the last receive, and requeues its messages without counting their delivery.
func (w *worker[M]) closeOwnSession() {
	if w.ownSession == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), withdrawalTimeout)
	defer cancel()
	// Closing continues in the background, and logs its own failure.
	_ = w.ownSession.Close(ctx)
}
