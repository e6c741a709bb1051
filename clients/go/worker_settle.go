package coracle

import (
	"context"
	"slices"
	"sync"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/wire"
)

// pendingAcks are the acknowledgements that wait for the one request that is in flight.
type pendingAcks struct {
	mu        sync.Mutex
	waiting   []pendingAck
	isSending bool
}

type pendingAck struct {
	lease *lease
	done  chan struct{}
}

// add reports whether the caller has to start sending.
func (p *pendingAcks) add(ack pendingAck) (isFirst bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waiting = append(p.waiting, ack)
	isFirst, p.isSending = !p.isSending, true
	return isFirst
}

// take returns the next batch. If it is empty, the caller has to stop sending.
func (p *pendingAcks) take() []pendingAck {
	p.mu.Lock()
	defer p.mu.Unlock()
	batch := slices.Clone(p.waiting[:min(len(p.waiting), maxBatch)])
	p.waiting = slices.Delete(p.waiting, 0, len(batch))
	p.isSending = len(batch) > 0
	return batch
}

// acknowledge acks a delivery and frees its handler. The ack is sent at once, unless another one is in flight.
func (w *worker[M]) acknowledge(lease *lease) {
	done := make(chan struct{})
	if w.acks.add(pendingAck{lease, done}) {
		w.client.tasks.start(w.sendAcks)
	}
	<-done
}

func (w *worker[M]) sendAcks() {
	ctx, cancel := outlasting(w.client.cleanup, w.receiving, closeTimeout)
	defer cancel()
	settled := 0
	for batch := w.acks.take(); len(batch) > 0; {
		leases := make([]*lease, len(batch))
		for i, ack := range batch {
			leases[i] = ack.lease
		}
		w.settle(ctx, w.request("/ack"), leases)
		for _, ack := range batch {
			w.leases.remove(ack.lease)
			close(ack.done)
		}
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
		isValid := func(l *lease) bool { return l.valid.Err() == nil }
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
