package coracle

import (
	"context"
	"errors"
	"iter"
	"slices"

	"coracle.invalid/client/api"
)

// Slots yields this member's share of total slots, and again whenever it changes. The share is empty while the member's
// session is lost, because other members then take over. An error is the last element.
//
// Two members can briefly work on the same slot. If that is harmful, also acquire a lock per slot.
func (m *Membership) Slots(ctx context.Context, total int) iter.Seq2[[]int64, error] {
	return func(yield func([]int64, error) bool) {
		ctx, stop := either(ctx, m.active)
		defer stop()

		var last []int64
		isFirst, wantsMore := true, true
		report := func(slots []int64) bool {
			if isFirst || !slices.Equal(slots, last) {
				last, isFirst = slots, false
				wantsMore = yield(slices.Clone(slots), nil)
			}
			return wantsMore
		}

		for wantsMore {
			session, _ := m.current()
			err := m.followSlots(ctx, session, total, report)
			if wantsMore && (ctx.Err() != nil || session.Check() == nil) {
				if m.active.Err() != nil {
					err = m.Err()
				}
				yield(nil, err)
				return
			}

			if wantsMore && report(nil) {
				sleep(ctx, lossDelay)
			}
		}
	}
}

// followSlots reports the member's slots for as long as session lasts. After the first report, it outlasts any outage.
func (m *Membership) followSlots(ctx context.Context, session *Session, total int, report func([]int64) bool) error {
	ctx, stop := either(ctx, session.alive)
	defer stop()
	c := m.group.client
	var delays backoff
	for hasReported := false; ; {
		err := m.watchSlots(ctx, session, total, func(slots []int64) bool {
			hasReported, delays = true, backoff{}
			return report(slots)
		})
		if err == nil || !hasReported || ctx.Err() != nil || !c.transport.copyOutlasts(err) && !isAny(err, ErrEpochChanged) {
			return err
		}
		if delays.failures == 0 {
			c.log.Warn("coracle: a member cannot update its slots, and keeps trying", "of", m.label(), "error", err)
		}
		sleep(ctx, delays.after(err))
	}
}

// watchSlots reads the member's slots, and again after each join or leave that the last read has not seen.
func (m *Membership) watchSlots(ctx context.Context, session *Session, total int, report func([]int64) bool) error {
	slots, readAt, err := m.readSlots(ctx, session, total)
	if err != nil || !report(slots) {
		return err
	}
	changesMembers := func(event api.Event) bool { return event.Op != "updated" }
	for update, err := range m.group.Watch(ctx, After(readAt)) {
		if err != nil {
			return err
		}
		if update.Type == UpdateSnapshot || update.Revision > readAt && slices.ContainsFunc(update.Events, changesMembers) {
			if slots, readAt, err = m.readSlots(ctx, session, total); err != nil || !report(slots) {
				return err
			}
		}
	}
	return nil
}

// readSlots downloads only this member. It has no slots once it is gone or belongs to another session.
func (m *Membership) readSlots(ctx context.Context, session *Session, total int) (slots []int64, revision int64, err error) {
	response, err := m.group.client.send(ctx, m.group.read("/members/{id}", m.id).Param("slots", total))
	found, err := decoded[api.GroupMember](response, err)
	if problem, ok := errors.AsType[*ProblemError](err); ok && problem.Code == ErrMemberNotFound {
		return nil, member[int64](problem, "revision"), nil
	} else if err != nil {
		return nil, 0, err
	}
	if found.Session == session.id {
		slots = found.Slots
	}
	return slots, response.revision(), nil
}
