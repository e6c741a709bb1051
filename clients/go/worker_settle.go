package coracle

import (
	"context"
	"slices"
	"sync"
	"time"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/wire"
)

// maxShutdownHold is how long a request in flight delays the next batch of a stopping worker, whose time is limited.
const maxShutdownHold = 100 * time.Millisecond

// settlements are the acks, or the uncounted nacks, that wait for a request in flight until they fill another. Acks can
// also wait for the next receive.
type settlements struct {
	mu        sync.Mutex
	waiting   []*lease
	isSending bool
	// isHeld leaves the acks to the receive loop. It is set only while that loop is about to take them, or has a receive
	// with acks in flight.
	isHeld bool
}

// add reports whether the ack is left to the receive loop, and otherwise whether the caller has to start sending.
func (p *settlements) add(ack *lease) (isHeld, mustSend bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waiting = append(p.waiting, ack)
	return p.isHeld, p.startSending()
}

func (p *settlements) hold() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.isHeld = true
}

// release ends a hold, and puts acks back that a receive has not settled. It reports whether the caller has to start
// sending.
func (p *settlements) release(unsettled []*lease) (mustSend bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.isHeld = false
	p.waiting = slices.Insert(p.waiting, 0, unsettled...)
	return p.startSending()
}

func (p *settlements) startSending() bool {
	isFull := len(p.waiting)%maxBatch == 0
	if p.isHeld || len(p.waiting) == 0 || p.isSending && !isFull {
		return false
	}
	p.isSending = true
	return true
}

// held returns the number of acks that wait for the receive loop.
func (p *settlements) held() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.isHeld {
		return 0
	}
	return len(p.waiting)
}

// takeHeld returns the acks for the next receives.
func (p *settlements) takeHeld(limit int) []*lease {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.isHeld {
		return nil
	}
	return p.oldest(limit)
}

// take returns the batch for the next request. If it is empty, the caller has to stop sending.
func (p *settlements) take() (batch []*lease) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.isHeld {
		batch = p.oldest(maxBatch)
	}
	p.isSending = len(batch) > 0
	return batch
}

func (p *settlements) oldest(limit int) []*lease {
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
		w.startSettling(&w.acks, w.request("/ack"))
	}
}

// releaseAcks sends the given acks, the waiting ones and later ones in requests of their own.
func (w *worker[M]) releaseAcks(unsettled ...*lease) {
	if w.acks.release(unsettled) {
		w.startSettling(&w.acks, w.request("/ack"))
	}
}

// requeueUncounted requeues a message that has not failed in the background, and then frees its handler.
func (w *worker[M]) requeueUncounted(lease *lease) {
	if _, mustSend := w.requeues.add(lease); mustSend {
		w.startSettling(&w.requeues, w.uncountedNack)
	}
}

func (w *worker[M]) startSettling(pending *settlements, request *wire.Request) {
	w.client.tasks.start(func() { w.settleAll(pending, request) })
}

// settleAll sends batches until none is pending.
func (w *worker[M]) settleAll(pending *settlements, request *wire.Request) {
	settled := 0
	for batch := pending.take(); len(batch) > 0; {
		w.settleInTurn(request, batch)
		hasWaited := settled > 0
		settled += len(batch)
		// If more acks have finished, the handlers wait for that one request, so that one receive serves both batches.
		if batch = pending.take(); len(batch) == 0 || hasWaited {
			w.free(settled)
			settled = 0
		}
	}
}

// settleInTurn settles a batch in the background, and returns when the next one may follow.
func (w *worker[M]) settleInTurn(request *wire.Request, batch []*lease) {
	turn, endTurn := outlasting(context.Background(), w.receiving, maxShutdownHold)
	w.client.tasks.start(func() {
		defer endTurn()
		w.settle(request, slices.Clone(batch)...)
		w.finish(batch...)
	})
	<-turn.Done()
}

// settle sends an ack or nack, and repeats it for each delivery for as long as that lasts. It modifies open.
func (w *worker[M]) settle(request *wire.Request, open ...*lease) {
	ctx, cancel := outlasting(hurriedBy(w.client.cleanup, w.receiving), w.receiving, closeTimeout)
	defer cancel()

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
