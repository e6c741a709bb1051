package coracle

import (
	"context"
	"slices"
	"sync"
	"time"

	"coracle.invalid/client/internal/wire"
)

const (
	// maxSendsInFlight is the number of requests to one queue or topic from which further ones wait.
	maxSendsInFlight = 4
	// maxSharedInFlight is the number from which even full requests wait. A node works on all of them at once, so in a
	// larger burst none might finish in time.
	maxSharedInFlight = 16
	// maxCombinedValue is the size above which a value gains nothing from a shared request, which has it in base64.
	maxCombinedValue = 32 << 10
	// maxCombinedBytes is the size at which the waiting sends leave at once.
	maxCombinedBytes = 256 << 10
	// combiningPause is how long sends travel alone after a server or proxy has rejected a shared request.
	combiningPause = 10 * time.Minute
)

// combiner lets the attempts of concurrent sends and publishes share requests. The ordinary retry loop decides each
// call's result. Retries share requests too, or an overloaded node would get a hundred for each one that has failed.
type combiner struct {
	isDisabled bool

	// mu also guards all outboxes.
	mu sync.Mutex
	// outboxes has no entry for an object without a request in flight.
	outboxes    map[object]*outbox
	pausedUntil time.Time
}

// outbox has the attempts to one queue or topic. Sends wait only while a request is in flight.
type outbox struct {
	inFlight int
	waiting  []*waitingSend
	bytes    int
}

type waitingSend struct {
	request *wire.Request
	// encoded shares no memory with the request, whose body the caller may reuse once it has left.
	encoded []byte

	// done is closed when the following fields are set. Without a response or failure, the call has to make its attempt
	// alone.
	done     chan struct{}
	response *response
	failed   *failure
	// hasSlot means that the attempt alone already counts as in flight.
	hasSlot bool
}

// sendMessage makes a call that sends one message to a queue or topic.
func (o object) sendMessage(ctx context.Context, request *wire.Request) (*response, error) {
	ctx, stop := either(ctx, o.client.open)
	defer stop()

	plan := o.client.transport.planCall(request, time.Now())
	if !o.client.combiner.isDisabled && request.Wait == 0 && len(request.Body) <= maxCombinedValue {
		plan.sharedAttempt = o.attemptSend
	}
	return o.client.transport.sendPlanned(ctx, request, plan)
}

// attemptSend makes one attempt of a send, in a shared request if the outbox is busy.
func (o object) attemptSend(
	ctx context.Context, request *wire.Request, key string, timeout time.Duration, deadline time.Time,
) (*response, *failure) {
	c := &o.client.combiner
	t := o.client.transport
	send := &waitingSend{request: request}
	mustWait := c.enter(o, send)
	if mustWait {
		// Only a call that has to wait pays for the encoding.
		send.encoded = t.encodeSend(ctx, request, key)
		mustWait = send.encoded != nil && c.enter(o, send)
	}

	if mustWait {
		if err := c.await(ctx, o, send, deadline); err != nil {
			return nil, &failure{err: err}
		}
		if send.response != nil || send.failed != nil {
			return send.response, send.failed
		}
	}
	if send.hasSlot {
		defer c.leave(o)
	}
	return t.attempt(ctx, request, key, min(timeout, time.Until(deadline)), deadline)
}

// enter gives a send a slot, or reports that it has to wait. It adds only an encoded send to the waiting ones.
func (c *combiner) enter(target object, send *waitingSend) (mustWait bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Now().Before(c.pausedUntil) {
		return false
	}

	box := c.outboxes[target]
	if box == nil {
		box = &outbox{}
		c.outboxes[target] = box
	}
	if box.inFlight < maxSendsInFlight {
		box.inFlight++
		send.hasSlot = true
		return false
	}

	if send.encoded != nil {
		send.done = make(chan struct{})
		box.waiting = append(box.waiting, send)
		box.bytes += len(send.encoded)
		isFull := len(box.waiting) >= maxBatch || box.bytes >= maxCombinedBytes
		if isFull && box.inFlight < maxSharedInFlight {
			c.depart(target, box)
		}
	}
	return true
}

// leave ends a request in flight, which lets the waiting sends leave.
func (c *combiner) leave(target object) {
	c.mu.Lock()
	defer c.mu.Unlock()
	box := c.outboxes[target]
	box.inFlight--
	if len(box.waiting) > 0 {
		c.depart(target, box)
	} else if box.inFlight == 0 {
		delete(c.outboxes, target)
	}
}

// depart starts a request for the oldest waiting sends. It needs the mutex.
func (c *combiner) depart(target object, box *outbox) {
	var sends []*waitingSend
	size := 0
	for len(sends) < min(len(box.waiting), maxBatch) && size < maxCombinedBytes {
		send := box.waiting[len(sends)]
		sends = append(sends, send)
		size += len(send.encoded)
	}

	box.waiting = slices.Delete(box.waiting, 0, len(sends))
	box.bytes -= size
	box.inFlight++
	if len(sends) == 1 {
		sends[0].hasSlot = true
		close(sends[0].done)
		return
	}

	target.client.tasks.start(func() {
		target.sendShared(sends)
		for _, send := range sends {
			close(send.done)
		}

		// Callers that send again at once then meet in the next request.
		yieldWhileGrowing(maxBatch, func() int {
			c.mu.Lock()
			defer c.mu.Unlock()
			return len(box.waiting)
		})
		c.leave(target)
	})
}

// await returns nil once a waiting send has its outcome, or an error if its call ends first.
func (c *combiner) await(ctx context.Context, target object, send *waitingSend, deadline time.Time) callError {
	timeout := time.NewTimer(time.Until(deadline))
	defer timeout.Stop()
	var err callError
	select {
	case <-send.done:
		return nil
	case <-ctx.Done():
		err = interrupted(ctx, send.request)
	case <-timeout.C:
		err = &UnreachableError{newBase(ErrUnreachable, errNoResponse, "%v failed", send.request)}
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	select {
	case <-send.done:
		// The send may have been given a slot, which only its attempt frees.
		return nil
	default:
	}

	box := c.outboxes[target]
	if box == nil || !slices.Contains(box.waiting, send) {
		err.setUnknown(true)
		return err
	}
	box.waiting = slices.DeleteFunc(box.waiting, func(other *waitingSend) bool { return other == send })
	box.bytes -= len(send.encoded)
	return err
}

func (c *combiner) pause() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pausedUntil = time.Now().Add(combiningPause)
}
