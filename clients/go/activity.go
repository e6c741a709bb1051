package coracle

import (
	"context"
	"encoding/json"
	"iter"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/wire"
)

// Summary returns the cluster's health, its object counts, and what needs attention.
func (c *Client) Summary(ctx context.Context) (*api.Summary, error) {
	return fetch[api.Summary](ctx, c, wire.New("GET", "/v1/summary"))
}

// SummaryUpdate is one element of [Client.WatchSummary].
type SummaryUpdate struct {
	// Type is UpdateSummary or UpdateReconnecting.
	Type UpdateType
	// Summary has no Samples if they are those of the previous one.
	Summary *api.Summary
	Cause   error
}

// WatchSummary streams a summary about every 2 s. It connects, resumes and ends like a watch; see [Update].
func (c *Client) WatchSummary(ctx context.Context) iter.Seq2[SummaryUpdate, error] {
	return func(yield func(SummaryUpdate, error) bool) {
		if err := c.stream(ctx, wire.New("GET", "/v1/summary"), defaultHeartbeat, summaryReader(yield)); err != nil {
			yield(SummaryUpdate{}, err)
		}
	}
}

// summaryReader turns frames into updates. Each summary is complete, so there is no position to resume from.
type summaryReader func(SummaryUpdate, error) bool

func (summaryReader) resume(*wire.Request)     {}
func (summaryReader) recoverFromRestore() bool { return false }
func (summaryReader) startOver() bool          { return true }

func (yield summaryReader) reconnecting(cause error) bool {
	return yield(SummaryUpdate{Type: UpdateReconnecting, Cause: cause}, nil)
}

func (yield summaryReader) handle(frame *frame) error {
	if frame.Type != "summary" {
		return nil
	}
	update := SummaryUpdate{Type: UpdateSummary, Summary: new(api.Summary)}
	if err := json.Unmarshal(frame.Summary, update.Summary); err != nil {
		return err
	}
	if !yield(update, nil) {
		return errStopped
	}
	return nil
}

// ChangesUpdate is one element of [Client.Changes].
type ChangesUpdate struct {
	// Type is UpdateChanged, UpdateSynced, UpdateProgress, UpdateReconnecting or UpdateGap. After a gap, any object may
	// have changed.
	Type     UpdateType
	Revision int64
	Changes  []api.ChangedNames
	Gap      api.Gap
	Cause    error
}

// Changes streams the names of the objects that change. It connects, resumes and ends like a watch; see [Update]. It
// takes [Families], [Prefix], [ObjectName], [Interval], [After] and [Heartbeat].
func (c *Client) Changes(ctx context.Context, options ...Option) iter.Seq2[ChangesUpdate, error] {
	request := wire.New("GET", "/v1/changes")
	s := applyOptions(request, options, "Families Prefix ObjectName Interval After Heartbeat")
	return func(yield func(ChangesUpdate, error) bool) {
		if err := c.stream(ctx, request, s.heartbeat, &changesReader{yield, s.after}); err != nil {
			yield(ChangesUpdate{}, err)
		}
	}
}

// changesReader turns frames into updates.
type changesReader struct {
	yield func(ChangesUpdate, error) bool
	after *int64
}

func (r *changesReader) resume(request *wire.Request) {
	if r.after != nil {
		request.Param("after", *r.after)
	}
}

// The server reports a position from before a restore as a gap.
func (r *changesReader) recoverFromRestore() bool { return false }

// Position 0 makes the new cluster report all its changes, or a gap, so none is lost while the consumer reloads.
func (r *changesReader) startOver() bool {
	last := r.after
	if last == nil {
		return true
	}
	r.after = new(int64)
	return r.yield(ChangesUpdate{Type: UpdateGap, Gap: api.Gap{From: *last}}, nil)
}

func (r *changesReader) reconnecting(cause error) bool {
	return r.yield(ChangesUpdate{Type: UpdateReconnecting, Cause: cause}, nil)
}

func (r *changesReader) handle(frame *frame) error {
	update := ChangesUpdate{Type: UpdateType(frame.Type), Revision: frame.Revision}
	switch update.Type {
	case UpdateChanged:
		if err := json.Unmarshal(frame.Changes, &update.Changes); err != nil {
			return err
		}
	case UpdateGap:
		update.Revision, update.Gap = frame.To, api.Gap{From: frame.From, To: frame.To}
	case UpdateSynced, UpdateProgress:
	default:
		return nil
	}
	r.after = &update.Revision
	if !r.yield(update, nil) {
		return errStopped
	}
	return nil
}

// History yields past events without their values, newest first. An error is the last element. It takes [Families],
// [Prefix], [ObjectName], [EventItem], [Ops], [Principal] and [Stale].
func (c *Client) History(ctx context.Context, options ...Option) iter.Seq2[api.HistoryEvent, error] {
	const accepted = "Families Prefix ObjectName EventItem Ops Principal Stale"
	return pages[api.HistoryEvent](ctx, c, withOptions(wire.New("GET", "/v1/history"), options, accepted))
}
