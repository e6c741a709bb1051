package coracle

import (
	"context"
	"errors"
	"iter"
	"time"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/wire"
)

const queueMessageOptions = "Header MessageGroup Priority Delay TTL DedupID ItemID"

// Queue stores messages and distributes them among workers. Delivery is at least once. A barrier queue, which is set up
// with [Queue.Configure], holds its items until a condition is met.
type Queue struct{ object }

// Queue returns a handle to a queue.
func (c *Client) Queue(name string) *Queue { return &Queue{object{c, "queues", name}} }

// Job is a message that has been delivered to a worker. The batch of a barrier queue has all its items in Items. A
// message that a subscription has forwarded has its Topic and Seq.
type Job struct {
	api.QueueMessage
	queue string
}

// Send sends a message. It takes [Header], [MessageGroup], [Priority], [Delay], [TTL], [DedupID], [Replace] and
// [IdempotencyKey]. A barrier queue also takes [ItemID], [Generation] and [InSession], and with "self" delivery a [Wait]
// of at most 10 minutes, after which the result has a Receipt if the items were released.
func (q *Queue) Send(ctx context.Context, value Value, options ...Option) (*api.QueueSent, error) {
	request := q.write("POST", "/messages")
	s := parseOptions(request, options, queueMessageOptions+" Replace Generation InSession Wait IdempotencyKey Fence")
	if isBatch := setMessage(request, value, s); isBatch {
		return q.sendBatchOfOne(ctx, request)
	}
	return decoded[api.QueueSent](q.sendMessage(ctx, request))
}

func (q *Queue) sendBatchOfOne(ctx context.Context, request *wire.Request) (*api.QueueSent, error) {
	batch, err := fetch[api.QueueSentMany](ctx, q.client, request)
	if err != nil {
		return nil, err
	}

	var item api.QueueSentItem
	if len(batch.Items) > 0 {
		item = batch.Items[0]
	}
	return &api.QueueSent{ID: item.ID, Revision: batch.Revision, Duplicate: item.Duplicate, Generation: item.Generation}, nil
}

// SendAll sends several messages atomically and in order. It takes [Replace], [Generation] and [IdempotencyKey], which
// apply to all.
func (q *Queue) SendAll(ctx context.Context, messages []Message, options ...Option) (*api.QueueSentMany, error) {
	request := withOptions(q.write("POST", "/messages"), options, "Replace Generation IdempotencyKey Fence")
	return fetch[api.QueueSentMany](ctx, q.client, setBatch(request, messages, queueMessageOptions))
}

// Cancel is like [Queue.CancelMessages], but reports only whether any message was deleted.
func (q *Queue) Cancel(ctx context.Context, dedupID string, options ...Option) (bool, error) {
	result, err := q.CancelMessages(ctx, dedupID, options...)
	return err == nil && result.Deleted > 0, err
}

// CancelMessages deletes the messages with this [DedupID] that wait, also for a retry, and frees the ID. The result's
// Remaining counts those that may still run, such as one in flight.
func (q *Queue) CancelMessages(ctx context.Context, dedupID string, options ...Option) (*api.Deleted, error) {
	request := withOptions(q.write("DELETE", "/messages").Param("dedup_id", dedupID), options, "Fence")
	return fetch[api.Deleted](ctx, q.client, request)
}

// Work calls handle for each message until ctx is done, and then returns nil once all handlers have returned. It
// outlasts any outage, and returns an error only if the server rejects the worker or the client is closed.
//
// A delivery is renewed while its handler runs. If it is lost, the handler's context is canceled with a
// [ClaimLostError] as its cause. Returning nil acknowledges the message. An error or panic requeues it after a growing
// delay, until it becomes a dead letter; see also [Permanent]. A handler that fails after the shutdown has canceled it
// does not count as a failure.
//
// It takes [Concurrency], [Visibility], [TimeLimit], [ShutdownGrace], [Owner] and [InSession]. Without
// [InSession], the worker opens a session of its own.
func (q *Queue) Work(ctx context.Context, handle func(ctx context.Context, job *Job) error, options ...Option) error {
	source := deliverySource[Job]{
		label:   q.label(),
		request: func(action string) *wire.Request { return q.write("POST", action) },
		prepare: func(job *Job) delivered {
			job.queue = q.name
			return delivered{job.Receipt, job.Deliveries, time.Duration(job.ValidFor)}
		},
		configuredVisibility: func(ctx context.Context) (api.Duration, error) {
			queue, err := q.Get(ctx)
			if err != nil {
				return 0, err
			}
			return queue.Config.Visibility, nil
		},
		keepsPosition: true,
		hasRetryPolicy: func(ctx context.Context) bool {
			queue, err := q.Get(ctx)
			return err == nil && queue.Config.Retry != nil
		},
	}

	handleWhole := func(ctx context.Context, job *Job) error {
		if job.Role == "batch" {
			if err := checkWhole(len(job.Items), job.Size, job.Generation); err != nil {
				q.client.log.Warn("coracle: a batch is incomplete, and fails", "from", q.label(), "error", err)
				return err
			}
		}
		return handle(ctx, job)
	}

	if handle == nil {
		return invalid("the handler for %s is nil", source.label)
	}

	err := work(ctx, q.client, source, handleWhole, options, " Owner InSession")
	if errors.Is(err, ErrUnknownParameter) {
		return &InvalidError{newBase(ErrInvalid, err, "%s rejects workers: for broadcast delivery, use Broadcast", q.label())}
	}
	return err
}

// Ack acknowledges a delivery that [Queue.Work] does not manage, such as the receipt from [Queue.Send].
func (q *Queue) Ack(ctx context.Context, receipt string) error {
	return q.client.do(ctx, q.write("POST", "/ack").Param("receipt", receipt))
}

// Configure changes the settings that are set in config, and keeps all others.
func (q *Queue) Configure(ctx context.Context, config api.QueueConfigRequest) error {
	return q.ResetConfig(ctx, nil, config)
}

// ResetConfig is like [Queue.Configure], but first returns the named settings, such as "max_length", to their
// defaults. "all" names every setting. To copy a queue, pass it with [api.Queue.ConfigRequest].
func (q *Queue) ResetConfig(ctx context.Context, names []string, config api.QueueConfigRequest) error {
	return q.client.do(ctx, changeSettings(q.write("PUT", ""), names, config))
}

// SetFlow changes the settings of flow control that are set, and keeps all other settings.
func (q *Queue) SetFlow(ctx context.Context, flow api.QueueFlow) error {
	return q.client.do(ctx, q.write("POST", "/flow").JSON(flow))
}

// Get returns the queue's settings and message counts.
func (q *Queue) Get(ctx context.Context) (*api.Queue, error) {
	return fetch[api.Queue](ctx, q.client, q.read(""))
}

// Watch streams the queue's state and changes. It takes [After] and [Heartbeat].
func (q *Queue) Watch(ctx context.Context, options ...Option) iter.Seq2[Update[api.Queue], error] {
	return watchObject[api.Queue](ctx, q.object, options)
}

// Messages yields messages without receiving them. It takes [InState], [Generation], [MessageID], [MessageGroup],
// [DedupID], [Contains] and [Preview].
func (q *Queue) Messages(ctx context.Context, options ...Option) iter.Seq2[api.QueueMessage, error] {
	const accepted = "InState Generation MessageID MessageGroup DedupID Contains Preview"
	return pages[api.QueueMessage](ctx, q.client, withOptions(q.read("/messages"), options, accepted))
}

// Message returns one message without receiving it.
func (q *Queue) Message(ctx context.Context, id string) (*api.QueueMessage, error) {
	return fetch[api.QueueMessage](ctx, q.client, q.read("/messages/{id}", id).Param("format", "json"))
}

// DeleteMessage deletes one message.
func (q *Queue) DeleteMessage(ctx context.Context, id string, options ...Option) error {
	return q.client.do(ctx, withOptions(q.write("DELETE", "/messages/{id}", id), options, "Fence"))
}

// Pause stops delivery. The queue still accepts messages.
func (q *Queue) Pause(ctx context.Context, options ...Option) error {
	return q.client.do(ctx, withOptions(q.write("POST", "/close"), options, "Fence"))
}

// Resume continues delivery after [Queue.Pause].
func (q *Queue) Resume(ctx context.Context, options ...Option) error {
	return q.client.do(ctx, withOptions(q.write("POST", "/open"), options, "Fence"))
}

// Redrive moves the queue's dead letters back, and returns their number.
func (q *Queue) Redrive(ctx context.Context) (int64, error) { return q.count(ctx, "/redrive") }

// RedriveIDs moves 1 to 50 dead letters back. The result's Skipped lists those that stayed. It takes [ToQueue].
func (q *Queue) RedriveIDs(ctx context.Context, ids []string, options ...Option) (*api.QueueCount, error) {
	// A request without IDs would move all dead letters.
	if len(ids) == 0 {
		return nil, invalid("a redrive by ID needs at least one ID")
	}
	request := withOptions(q.write("POST", "/redrive"), options, "ToQueue Fence")
	for _, id := range ids {
		request.Param("id", id)
	}
	return fetch[api.QueueCount](ctx, q.client, request)
}

// Purge deletes the waiting messages, and returns their number.
func (q *Queue) Purge(ctx context.Context) (int64, error) { return q.count(ctx, "/purge") }

func (q *Queue) count(ctx context.Context, action string) (int64, error) {
	result, err := fetch[api.QueueCount](ctx, q.client, q.write("POST", action))
	if err != nil {
		return 0, err
	}
	return result.Count, nil
}

// Delete deletes the queue with all its messages.
func (q *Queue) Delete(ctx context.Context) error { return q.client.do(ctx, q.write("DELETE", "")) }

// Signal sends a signal to the filling generation of a barrier queue. A queue with a guard needs the guard's [Fence].
func (q *Queue) Signal(ctx context.Context, signal string, options ...Option) error {
	return q.control(ctx, q.write("POST", "/open").Param("signal", signal), options, "Fence")
}

// ReleaseGeneration releases the filling generation of a barrier queue, regardless of its conditions. A queue with a
// guard needs the guard's [Fence].
func (q *Queue) ReleaseGeneration(ctx context.Context, options ...Option) error {
	return q.control(ctx, q.write("POST", "/open").Param("now", true), options, "Fence")
}

// BreakGeneration ends the filling generation of a barrier queue without releasing it. It takes [OnBreak]. A queue with
// a guard needs the guard's [Fence].
func (q *Queue) BreakGeneration(ctx context.Context, reason string, options ...Option) error {
	return q.control(ctx, q.write("POST", "/break").Param("reason", reason), options, "OnBreak Fence")
}

// Release is an earlier name of [Queue.ReleaseGeneration].
func (q *Queue) Release(ctx context.Context, options ...Option) error {
	return q.ReleaseGeneration(ctx, options...)
}

// Break is an earlier name of [Queue.BreakGeneration].
func (q *Queue) Break(ctx context.Context, reason string, options ...Option) error {
	return q.BreakGeneration(ctx, reason, options...)
}

func (q *Queue) control(ctx context.Context, request *wire.Request, options []Option, accepted string) error {
	if s := applyOptions(request, options, accepted); len(s.fences) > 0 {
		request.Param("token", s.fences[0].Token())
	}
	return q.client.do(ctx, request)
}

// Broadcast waits until a barrier queue with "broadcast" delivery has released a generation after the given one, and
// returns all its items. Pass 0 for the first call. It takes [Wait].
func (q *Queue) Broadcast(ctx context.Context, after int64, options ...Option) (*api.QueueReceived, error) {
	request := q.write("POST", "/receive").Param("after", after)
	s := parseOptions(request, options, "Wait")
	for steps := s.steps(); ; {
		wait, isLast := steps.next()
		received, err := fetch[api.QueueReceived](ctx, q.client, request.Clone().Param("wait", wait))
		if err != nil {
			return nil, err
		}
		if len(received.Items) > 0 {
			if err := checkWhole(len(received.Items), received.Items[0].Size, received.Generation); err != nil {
				return nil, err
			}
		}
		if received.Generation > after || len(received.Items) > 0 {
			return received, nil
		}
		if isLast {
			return nil, notAcquired(q.label(), ErrBarrierWaiting, *s.wait, 0, nil)
		}
	}
}
