package coracle

import (
	"context"

	"coracle.invalid/client/api"
)

// completeBatch reads the items that a batch lacks, because a server before 0.1.6 sends only the first ones.
func (q *Queue) completeBatch(ctx context.Context, job *Job) (err error) {
	if job.Role == "batch" && int64(len(job.Items)) < job.Size {
		job.Items, err = q.readItems(ctx, job.Generation, job.Size)
	}
	if err != nil && ctx.Err() == nil {
		q.client.log.Warn("coracle: a batch is incomplete, and fails", "from", q.label(), "error", err)
	}
	return err
}

// completeBroadcast does the same for a broadcast.
func (q *Queue) completeBroadcast(ctx context.Context, received *api.QueueReceived) (*api.QueueReceived, error) {
	if !received.More || len(received.Items) == 0 {
		return received, nil
	}
	items, err := q.readItems(ctx, received.Generation, received.Items[0].Size)
	if err != nil {
		return nil, err
	}
	received.Items = items
	received.More = false
	return received, nil
}

// readItems lists the items of a generation, and fails if there are fewer than size.
func (q *Queue) readItems(ctx context.Context, generation, size int64) ([]api.QueueMessage, error) {
	var items []api.QueueMessage
	for item, err := range q.Messages(ctx, Generation(generation)) {
		if err != nil {
			return nil, err
		}
		if item.Role == "" {
			items = append(items, item)
		}
	}

	if int64(len(items)) < size {
		return nil, &ProtocolError{newBase(ErrProtocol, nil,
			"items of the generation have expired or were deleted since its release generation=%d size=%d left=%d",
			generation, size, len(items))}
	}
	return items, nil
}
