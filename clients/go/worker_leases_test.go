package coracle

import (
	"context"
	"errors"
	"testing"
	"time"

	"coracle.invalid/client/internal/clock"
)

func TestOneTimerEndsEachLeaseAtItsOwnTime(t *testing.T) {
	all := &leases{open: map[*lease]struct{}{}, stopRenewing: func() {}}
	defer all.stop()
	leaseFor := func(validity time.Duration) *lease {
		return newLease(t.Context(), delivered{}, nil, clock.Now().Add(validity))
	}
	long := leaseFor(time.Hour)
	late := leaseFor(0)
	first := leaseFor(50 * time.Millisecond)
	second := leaseFor(150 * time.Millisecond)

	if lost := all.add([]*lease{long, late}); lost != 1 {
		t.Errorf("%d leases were lost on arrival", lost)
	}
	all.add([]*lease{second, first})

	for i, expired := range []*lease{late, first, second} {
		select {
		case <-expired.ctx.Done():
		case <-time.After(time.Minute):
		}
		if cause := context.Cause(expired.ctx); !errors.Is(cause, ErrClaimLost) {
			t.Errorf("lease %d has the cause %v", i, cause)
		}
	}
	if long.ctx.Err() != nil {
		t.Error("a valid lease has ended with the others")
	}
}
