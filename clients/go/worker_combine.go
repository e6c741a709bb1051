package coracle

import (
	"cmp"
	"runtime"
	"slices"
	"time"

	"coracle.invalid/client/api"
)

// maxConcurrentReceives limits the requests of a worker that has more handlers than one receive can serve.
const maxConcurrentReceives = 4

// combiningSession returns the session for a receive with acks, or nil if the acks have to go alone. It never opens one,
// because they would wait for that.
func (w *worker[M]) combiningSession() *Session {
	session := w.session
	if session == nil {
		session = w.ownSession
	}

	if session == nil || session.Check() != nil || time.Now().Before(w.separateAcksUntil) {
		return nil
	}
	return session
}

// takeAcks returns the acks and the session for receives that do not wait. Without a session, the next receive may wait,
// so later acks go alone.
func (w *worker[M]) takeAcks() ([]*lease, *Session) {
	if w.freeHandlers() == 0 {
		// Handlers that started together often finish together.
		yieldWhileGrowing(min(w.concurrency, w.roundLimit()), w.acks.held)
	}

	if session := w.combiningSession(); session != nil && w.freeHandlers() >= 0 {
		acks := w.acks.takeHeld(w.roundLimit())
		if len(acks) > 0 || w.hasBacklog && w.freeHandlers() > maxBatch {
			return acks, session
		}
	}
	w.releaseAcks()
	return nil, nil
}

// roundLimit returns how many messages the worker may request at the same time.
func (w *worker[M]) roundLimit() int {
	if w.hasBacklog {
		return maxConcurrentReceives * maxBatch
	}
	return maxBatch
}

// combinedReceive is one request of a round, with its result.
type combinedReceive[M any] struct {
	acks  []*lease
	limit int

	response *response
	received *batch[M]
	err      error
}

// receiveWithAcks acknowledges deliveries, and receives for their handlers and the free ones. That takes a round of
// concurrent requests, which do not wait.
func (w *worker[M]) receiveWithAcks(acks []*lease, session *Session) error {
	defer w.client.tasks.enter()()

	results := make(chan combinedReceive[M], maxConcurrentReceives)
	requests := 0
	for wanted := min(w.freeHandlers()+len(acks), w.roundLimit()); wanted > 0; wanted -= maxBatch {
		own := acks[:min(len(acks), maxBatch)]
		acks = acks[len(own):]
		receive := combinedReceive[M]{acks: own, limit: min(wanted, maxBatch)}
		requests++
		go func() {
			receive.response, receive.err = w.sendWithAcks(receive.acks, receive.limit, session)
			receive.received, receive.err = decodeBatch[M](receive.response, receive.err)
			results <- receive
		}()
	}

	w.wasEmpty = false
	w.hasBacklog = true
	var firstErr error
	var gaps []api.Gap
	for range requests {
		receive := <-results
		if err := w.completeReceive(receive, session); firstErr == nil {
			firstErr = err
		}
		if receive.err == nil && receive.received.Gap != nil {
			gaps = append(gaps, *receive.received.Gap)
		}
	}

	slices.SortFunc(gaps, func(a, b api.Gap) int { return cmp.Compare(a.From, b.From) })
	for _, gap := range gaps {
		w.reportGap(gap)
	}
	return firstErr
}

// completeReceive settles or releases the acks of a receive, and starts the handlers for its messages.
func (w *worker[M]) completeReceive(receive combinedReceive[M], session *Session) error {
	if receive.err != nil || len(receive.received.Items) < receive.limit {
		w.hasBacklog = false
	}

	if receive.err != nil {
		if rejectsAcks(receive.err) {
			w.separateAcksUntil = time.Now().Add(separateAcksPeriod)
		}
		// The next receive that waits shows whether the error matters.
		w.releaseAcks(receive.acks...)
		return nil
	}

	if hasResults(receive.received.Acks, receive.acks) {
		w.finish(receive.acks...)
		w.free(len(receive.acks))
	} else {
		w.releaseAcks(receive.acks...)
	}
	return w.startHandlers(receive.received, receive.response, session)
}

func (w *worker[M]) sendWithAcks(acks []*lease, limit int, session *Session) (*response, error) {
	request := w.receiveRequest(limit).Param("session", session.id)
	if session != w.session {
		request.Param("detach", true)
	}
	request.Repeated("acks", receiptsOf(acks).Receipts)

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

// rejectsAcks reports whether a proxy has rejected a receive, for example because its URL is too long.
func rejectsAcks(err error) bool { return isAny(err, ErrProtocol) && EffectOf(err) == EffectNone }

// yieldWhileGrowing lets runnable goroutines add to a batch until it has the given size. It never waits for one that is
// blocked.
func yieldWhileGrowing(enough int, size func() int) {
	const maxTurns = 4
	seen := size()
	for turn := 0; turn < maxTurns && seen < enough; turn++ {
		runtime.Gosched()
		now := size()
		if now == seen {
			return
		}
		seen = now
	}
}
