package coracle

import (
	"context"
	"slices"
	"sync"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/wire"
)

// pendingAcks are the acknowledgements that wait for the one ack request in flight, or for the next receive.
type pendingAcks struct {
	mu        sync.Mutex
	waiting   []*lease
	isSending bool
	// isHeld leaves the acks to the receive loop. It is set only while that loop is about to take them, or has a receive
	// with acks in flight.
	isHeld bool
}

// add reports whether the ack is left to the receive loop, and otherwise whether the caller has to start sending.
func (p *pendingAcks) add(ack *lease) (isHeld, mustSend bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waiting = append(p.waiting, ack)
	return p.isHeld, p.startSending()
}

func (p *pendingAcks) hold() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.isHeld = true
}

// release ends a hold, and puts acks back that a receive has not settled. It reports whether the caller has to start
// sending.
func (p *pendingAcks) release(unsettled []*lease) (mustSend bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.isHeld = false
	p.waiting = slices.Insert(p.waiting, 0, unsettled...)
	return p.startSending()
}

func (p *pendingAcks) startSending() bool {
	if p.isHeld || p.isSending || len(p.waiting) == 0 {
		return false
	}
	p.isSending = true
	return true
}

// held returns the number of acks that wait for the receive loop.
func (p *pendingAcks) held() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.isHeld {
		return 0
	}
	return len(p.waiting)
}

// takeHeld returns the acks for the next receives.
func (p *pendingAcks) takeHeld(limit int) []*lease {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.isHeld {
		return nil
	}
	return p.oldest(limit)
}

// take returns the batch for the next ack request. If it is empty, the caller has to stop sending.
func (p *pendingAcks) take() (batch []*lease) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.isHeld {
		batch = p.oldest(maxBatch)
	}
	p.isSending = len(batch) > 0
	return batch
}

func (p *pendingAcks) oldest(limit int) []*lease {
	batch := slices.Clone(p.waiting[:min(len(p.waiting), limit)])
	p.waiting = slices.Delete(p.waiting, 0, len(batch))
	return batch
}

// acknowledge acks a delivery in the background, and then frees its handler. The ack is sent at once, alone or in a
// receive, unless another one is in flight.
func (w *worker[M]) acknowledge(lease *lease) {
	isHeld, mustSend := w.acks.add(lease)
	if isHeld {
		signal(w.wake)
	} else if mustSend {
		w.client.tasks.start(w.sendAcks)
	}
}

// releaseAcks sends the given acks, the waiting ones and later ones in requests of their own.
func (w *worker[M]) releaseAcks(unsettled ...*lease) {
	if w.acks.release(unsettled) {
		w.client.tasks.start(w.sendAcks)
	}
}

func (w *worker[M]) sendAcks() {
	ctx, cancel := outlasting(w.client.cleanup, w.receiving, closeTimeout)
	defer cancel()
	settled := 0
	for batch := w.acks.take(); len(batch) > 0; {
		w.settle(ctx, w.request("/ack"), slices.Clone(batch))
		w.finish(batch...)
		hasWaited := settled > 0
		settled += len(batch)
		// If more acks have finished, the handlers wait for that one request, so that one receive serves both batches.
		if batch = w.acks.take(); len(batch) == 0 || hasWaited {
			w.free(settled)
			settled = 0
		}
	}
}

// requeue sends a nack. Each has its own reason and delay, so they are not combined.
func (w *worker[M]) requeue(failed *lease, nack *wire.Request) {
	ctx, cancel := outlasting(w.client.cleanup, w.receiving, closeTimeout)
	defer cancel()
	w.settle(ctx, nack, []*lease{failed})
}

// settle sends an ack or nack, and repeats it for each delivery for as long as that lasts. It modifies open.
func (w *worker[M]) settle(ctx context.Context, request *wire.Request, open []*lease) {
	for delays := (backoff{}); len(open) > 0; {
		_, err := decoded[struct{}](w.client.transport.send(ctx, withReceipts(request, open)))
		// A receipt is also stale if the handler acknowledged it in a transaction. Among several, a stale one is an item
		// that is not ok, and does not affect the others.
		if err == nil || isAny(err, ErrReceiptStale) {
			return
		}
		isValid := func(l *lease) bool { return !l.isLost.Load() }
		isFinal := !w.client.transport.mayPass(err) || !slices.ContainsFunc(open, isValid) || !sleep(ctx, delays.after(err))
		open = slices.DeleteFunc(open, func(l *lease) bool {
			if isValid(l) && !isFinal {
				return false
			}
			w.client.log.Warn("coracle: a message was not settled, and may be delivered again", "from", w.label, "error", err)
			return true
		})
	}
}

func withReceipts(request *wire.Request, batch []*lease) *wire.Request {
	if len(batch) == 1 {
		return request.Clone().Param("receipt", batch[0].receipt)
	}
	return request.Clone().JSON(receiptsOf(batch))
}

func receiptsOf(batch []*lease) api.Receipts {
	receipts := make([]string, len(batch))
	for i, lease := range batch {
		receipts[i] = lease.receipt
	}
	return api.Receipts{Receipts: receipts}
}
