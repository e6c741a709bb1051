package coracle

import (
	"context"
	"encoding/json"
	"iter"
	"time"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/wire"
)

// UpdateType is the kind of an [Update], [TopicUpdate], [ChangesUpdate] or [SummaryUpdate]. Ignore types that you do
// not need.
type UpdateType string

const (
	// UpdateSnapshot has the whole current state in Items. Replace your copy with it.
	UpdateSnapshot UpdateType = "snapshot"
	// UpdateChange has all events or messages of one revision.
	UpdateChange UpdateType = "change"
	// UpdateChanged has the names of the objects that have changed, in [Client.Changes].
	UpdateChanged UpdateType = "changed"
	// UpdateSummary has the current summary, in [Client.WatchSummary].
	UpdateSummary UpdateType = "summary"
	// UpdateSynced means that the stream has caught up, and later updates are live.
	UpdateSynced UpdateType = "synced"
	// UpdateProgress means that nothing else changed up to Revision.
	UpdateProgress UpdateType = "progress"
	// UpdateGap means that the changes in Gap are no longer retained. In a watch, a snapshot follows.
	UpdateGap UpdateType = "gap"
	// UpdateReconnecting means that the connection failed with Cause. The stream resumes without losing anything.
	UpdateReconnecting UpdateType = "reconnecting"
)

// Update is one element of a watch of objects of type T. Each change appears once and in order, unless a gap reports
// it as missing.
//
// A watch connects when its loop starts and disconnects when the loop is left. In between, it resumes after any outage.
// It never ends silently: if its context is done or the server rejects it, the last element has an error.
type Update[T any] struct {
	Type     UpdateType
	Revision int64
	Items    []T
	Events   []api.Event
	// Time is when a change was committed.
	Time  time.Time
	Gap   api.Gap
	Cause error
}

func watchObject[T any](ctx context.Context, o object, options []Option) iter.Seq2[Update[T], error] {
	request := o.request("GET", "")
	return watch[T](ctx, o.client, request, applyOptions(request, options, "After Heartbeat"))
}

func watch[T any](ctx context.Context, c *Client, request *wire.Request, s *settings) iter.Seq2[Update[T], error] {
	return func(yield func(Update[T], error) bool) {
		if err := c.stream(ctx, request, s.heartbeat, &watcher[T]{yield: yield, after: s.after}); err != nil {
			yield(Update[T]{}, err)
		}
	}
}

// watcher turns frames into updates.
type watcher[T any] struct {
	yield func(Update[T], error) bool
	// after is the last revision that was delivered completely. Without one, a connection starts with a snapshot.
	after *int64
	// snapshot collects the parts of a snapshot.
	snapshot   []T
	isRestored bool
}

func (w *watcher[T]) resume(request *wire.Request) {
	w.snapshot = nil
	if w.after != nil {
		request.Param("after", *w.after)
	}
	if w.isRestored {
		request.Param("on_gap", "snapshot")
	}
}

func (w *watcher[T]) recoverFromRestore() bool {
	isNew := !w.isRestored
	w.isRestored = true
	return isNew
}

func (w *watcher[T]) startOver() bool {
	last := w.after
	w.after = nil
	return last == nil || w.yield(Update[T]{Type: UpdateGap, Gap: api.Gap{From: *last}}, nil)
}

func (w *watcher[T]) reconnecting(cause error) bool {
	return w.yield(Update[T]{Type: UpdateReconnecting, Cause: cause}, nil)
}

func (w *watcher[T]) handle(frame *frame) error {
	update := Update[T]{Type: UpdateType(frame.Type), Revision: frame.Revision, Time: frame.Time}
	switch frame.Type {
	case "snapshot":
		var part []T
		if err := json.Unmarshal(frame.Items, &part); err != nil {
			return err
		}
		completeConfigs(&part)

		// Resuming after half a snapshot would lose the other half.
		w.snapshot, w.after = append(w.snapshot, part...), nil
		if frame.More {
			return nil
		}
		update.Items, w.snapshot, w.after = w.snapshot, nil, &frame.Revision
	case "change":
		if err := json.Unmarshal(frame.Events, &update.Events); err != nil {
			return err
		}
		w.advance(frame.Revision)
	case "synced", "progress":
		w.advance(frame.Revision)
	case "gap":
		update.Gap, w.snapshot, w.after = api.Gap{From: frame.From, To: frame.To}, nil, nil
	case "lagged", "bye":
		w.advance(frame.Revision)
		return nil
	default:
		return nil
	}

	if !w.yield(update, nil) {
		return errStopped
	}
	return nil
}

// advance moves the position forward. Only a whole snapshot can create one.
func (w *watcher[T]) advance(revision int64) {
	if w.after != nil && revision > *w.after {
		w.after = &revision
	}
}
