package coracle

import (
	"net/http"
	"time"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/wire"
)

// combiningSession returns the session for a receive with acks, or nil if the acks have to go alone. It never opens one,
// because they would wait for that.
func (w *worker[M]) combiningSession() *Session {
	session := w.session
	if session == nil {
		session = w.ownSession
	}

	now := time.Now()
	if session == nil || session.Check() != nil || now.Before(w.legacyUntil) || now.Before(w.separateAcksUntil) {
		return nil
	}
	return session
}

// takeAcks returns the acks that the next receive carries, and its session. If there are none, that receive may wait, so
// later acks go alone.
func (w *worker[M]) takeAcks() ([]*lease, *Session) {
	if w.freeHandlers() == 0 {
		// Handlers that started together often finish together.
		yieldWhileGrowing(min(w.concurrency, maxBatch), w.acks.held)
	}

	if session := w.combiningSession(); session != nil && w.freeHandlers() >= 0 {
		if acks := w.acks.takeHeld(); len(acks) > 0 {
			return acks, session
		}
	}
	w.releaseAcks()
	return nil, nil
}

// receiveWithAcks acknowledges deliveries and receives for their handlers in one request, which does not wait.
func (w *worker[M]) receiveWithAcks(acks []*lease, session *Session) error {
	defer w.client.tasks.enter()()

	w.wasEmpty = false
	request := w.receiveRequest(min(w.freeHandlers()+len(acks), maxBatch)).Param("session", session.id)
	if session != w.session {
		request.Param("detach", true)
	}
	request.Repeated("acks", receiptsOf(acks).Receipts)

	response, err := w.sendWithAcks(request)
	received, err := w.decodeBatch(response, err)
	if err != nil {
		if rejectsAcks(err) {
			w.separateAcksUntil = time.Now().Add(legacyInterval)
		}
		// The next receive has no acks, and shows whether the error matters.
		w.releaseAcks(acks...)
		return nil
	}

	if hasResults(received.Acks, acks) {
		w.finish(acks...)
		w.free(len(acks))
	} else {
		w.releaseAcks(acks...)
	}
	return w.startHandlers(received, response, session)
}

func (w *worker[M]) sendWithAcks(request *wire.Request) (*response, error) {
	plan := w.client.transport.planCall(request, time.Now())
	// Acks alone are accepted under overload and above a rate limit, so they must not wait for the receive's retries.
	plan.retriesOnlyUnknown = true
	return w.sendReceive(w.receiving, request, plan)
}

// hasResults reports whether a response has a result for each ack. A stale receipt is settled too.
func hasResults(results []api.Settled, acks []*lease) bool {
	if len(results) != len(acks) {
		return false
	}
	for i, result := range results {
		if result.Receipt != acks[i].receipt {
			return false
		}
	}
	return true
}

// rejectsAcks reports whether a receive has failed for its form, such as too many parameters for a server before 0.1.5,
// or too long a URL for a proxy.
func rejectsAcks(err error) bool {
	problem, isProblem := err.(*ProblemError)
	return isRejectedRequest(err) && (!isProblem || problem.Status == http.StatusBadRequest)
}
