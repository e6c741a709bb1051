package coracle

import (
	"context"
	"time"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/wire"
)

// pendingSend is a send or publish that waits for its lane.
type pendingSend struct {
	ctx     context.Context
	started time.Time
	// single is the request that sends the message alone. Its body belongs to the caller.
	single *wire.Request
	// item is the same message as a batch item.
	item []byte

	state sendState
	// flight is set once the call is in a batch.
	flight *flight

	// done is closed when result is set.
	done   chan struct{}
	result sendResult
}

// sendResult has an error, the response to the single call, or the call's part of the response to a batch.
type sendResult struct {
	err      error
	response *response
	// item is set for a queue, and seq for a topic.
	item     api.QueueSentItem
	seq      int64
	revision int64
}

// sentBatch is the response to a batch for a queue or topic.
type sentBatch struct {
	Items    []api.QueueSentItem `json:"items"`
	Seq      int64               `json:"seq"`
	Revision int64               `json:"revision"`
}

// sendMessage sends one message with the request single, or in a batch with those of concurrent calls.
func (o object) sendMessage(ctx context.Context, single *wire.Request, value Value, s *settings) sendResult {
	if single.Err != nil || ctx.Err() != nil || !o.canCombine(ctx, value, s) {
		response, err := o.client.send(ctx, single)
		return sendResult{response: response, err: err}
	}

	lanes := &o.client.sendLanes
	call := &pendingSend{ctx: ctx, started: time.Now(), single: single}
	leave := lanes.enter(o, call)
	if leave == nil {
		// Only a call that has to wait pays for the encoding.
		item, err := encodeItem(value, s)
		if err != nil {
			return sendResult{err: err}
		}
		call.item = item
		call.done = make(chan struct{})
		leave = lanes.enter(o, call)
	}
	if leave == nil {
		return lanes.await(call)
	}

	defer leave()
	return o.sendAlone(call)
}

// await returns the result of a queued call. Closing the client ends it through its request.
func (s *sendLanes) await(call *pendingSend) sendResult {
	select {
	case <-call.done:
		return call.result
	case <-call.ctx.Done():
	}

	state := s.abandon(call)
	if state == sendAlone {
		// That request ends with the same context, and knows its effect.
		<-call.done
	}
	select {
	case <-call.done:
		return call.result
	default:
		err := interrupted(call.ctx, call.single)
		err.setUnknown(state == sendInBatch)
		return sendResult{err: err}
	}
}

func (c *pendingSend) finish(result sendResult) {
	c.result = result
	close(c.done)
}

// fly gives each call of a flight its result.
func (o object) fly(f *flight) {
	if len(f.calls) == 1 {
		o.finishAlone(f.calls[0])
		return
	}
	if mustSplit := o.sendBatch(f); mustSplit {
		o.repeatAlone(f.calls)
	}
}

// repeatAlone sends the calls of a rejected batch one after the other, which keeps their order. It stops waiting for a
// slow one, and for any once a quarter of the timeout has passed, so that the last calls still have time.
func (o object) repeatAlone(calls []*pendingSend) {
	lanes := &o.client.sendLanes
	for _, call := range calls {
		lanes.move(call, sendInBatch, sendWaiting)
	}

	for _, call := range calls {
		ended := make(chan struct{})
		o.client.tasks.start(func() {
			defer close(ended)
			o.finishAlone(call)
		})

		timeLeft := o.client.transport.timeout/4 - time.Since(call.started)
		patience := time.NewTimer(min(lanes.maxHold, timeLeft))
		select {
		case <-ended:
		case <-patience.C:
		}
		patience.Stop()
	}
}

// finishAlone sends the single request of a waiting call, unless its caller has left.
func (o object) finishAlone(call *pendingSend) {
	if o.client.sendLanes.move(call, sendWaiting, sendAlone) {
		call.finish(o.sendAlone(call))
	}
}

func (o object) sendAlone(call *pendingSend) sendResult {
	transport := o.client.transport
	plan := transport.planCall(call.single, call.started)
	if !time.Now().Before(plan.deadline) {
		return sendResult{err: &UnreachableError{newBase(ErrUnreachable, nil,
			"%v was not sent, because earlier messages took its whole timeout of %s", call.single, transport.timeout)}}
	}

	ctx, stop := either(call.ctx, o.client.open)
	defer stop()
	response, err := transport.sendPlanned(ctx, call.single, plan)
	return sendResult{response: response, err: err}
}

// sendBatch sends the calls of a flight in one request, and finishes them unless each has to be repeated alone.
func (o object) sendBatch(f *flight) (mustSplit bool) {
	request := o.write("POST", "/messages").Param("batch", true).Raw(joinItems(f.calls), "application/json")
	plan := o.client.transport.planCall(request, f.calls[0].started)
	sent, err := decoded[sentBatch](o.client.transport.sendPlanned(f.ctx, request, plan))
	// The effect of the error is not enough: an attempt without a response can be applied after its retry was rejected.
	if !plan.hadUnknownEffect && isRejectedRequest(err) {
		return true
	}

	isQueue := o.family == "queues"
	if err == nil && isQueue && len(sent.Items) != len(f.calls) {
		failed := &ProtocolError{newBase(ErrProtocol, nil, "the response to %v has %d results for %d messages",
			request, len(sent.Items), len(f.calls))}
		failed.setUnknown(true)
		err = failed
	}

	for i, call := range f.calls {
		switch {
		case err != nil:
			call.finish(sendResult{err: err})
		case isQueue:
			call.finish(sendResult{item: sent.Items[i], revision: sent.Revision})
		default:
			later := int64(len(f.calls) - 1 - i)
			call.finish(sendResult{seq: max(sent.Seq-later, 0), revision: sent.Revision})
		}
	}
	return false
}

// isRejectedRequest reports whether a node or proxy has rejected a request without effect, and not because of an outage.
func isRejectedRequest(err error) bool {
	switch err := err.(type) {
	case *ProblemError:
		return err.Effect() == EffectNone && !problemFailure(err).isRetryable
	case *ProtocolError:
		return err.Effect() == EffectNone
	}
	return false
}

func joinItems(calls []*pendingSend) []byte {
	size := len(`{"items":[]}`)
	for _, call := range calls {
		size += len(call.item) + len(",")
	}

	body := append(make([]byte, 0, size), `{"items":[`...)
	for i, call := range calls {
		if i > 0 {
			body = append(body, ',')
		}
		body = append(body, call.item...)
	}
	return append(body, "]}"...)
}
