// Package clock measures time including system suspend.
//
// A claim expires on the cluster's clock, which keeps running while this machine sleeps. Go's monotonic clock and its
// timers stop during that time, so a lock holder would wake up believing that it still has time left.
package clock

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// checkInterval is how soon after a suspend the pending timers are corrected.
const checkInterval = 200 * time.Millisecond

// Instant is a reading of the clock.
type Instant time.Duration

var (
	start    = time.Now()
	advanced atomic.Int64
)

// Now reads the clock.
func Now() Instant { return Instant(elapsed()) + Instant(advanced.Load()) }

// Advance moves the clock forward without running timers, as a suspend does. It is for tests.
func Advance(d time.Duration) { advanced.Add(int64(d)) }

// Add returns the instant d after i.
func (i Instant) Add(d time.Duration) Instant { return i + Instant(d) }

// Remaining returns the time until i, which is negative once i has passed.
func (i Instant) Remaining() time.Duration { return time.Duration(i - Now()) }

// Timer calls a function at an instant.
type Timer struct {
	at    Instant
	timer *time.Timer
}

// pending has the running timers. One periodic check serves them all, and it stops when there are none.
var pending struct {
	sync.Mutex
	timers   map[*Timer]struct{}
	checking bool
	slept    time.Duration
}

// slept returns how far this clock is ahead of the monotonic one, plus a constant.
func slept() time.Duration { return time.Duration(Now()) - time.Since(start) }

// AfterFunc calls f in its own goroutine at the given instant, unless the timer is stopped first.
func AfterFunc(at Instant, f func()) *Timer {
	pending.Lock()
	defer pending.Unlock()
	if !pending.checking {
		pending.timers, pending.checking, pending.slept = map[*Timer]struct{}{}, true, slept()
		time.AfterFunc(checkInterval, correctTimers)
	}
	t := &Timer{at: at}
	pending.timers[t] = struct{}{}
	t.timer = time.AfterFunc(at.Remaining(), func() {
		if t.Stop() {
			f()
		}
	})
	return t
}

// Stop prevents the call, and reports whether it was still pending.
func (t *Timer) Stop() bool {
	pending.Lock()
	defer pending.Unlock()
	_, wasPending := pending.timers[t]
	delete(pending.timers, t)
	t.timer.Stop()
	return wasPending
}

func correctTimers() {
	pending.Lock()
	defer pending.Unlock()
	if pending.checking = len(pending.timers) > 0; !pending.checking {
		return
	}
	if now := slept(); (now - pending.slept).Abs() > 10*time.Millisecond {
		pending.slept = now
		for t := range pending.timers {
			t.timer.Reset(t.at.Remaining())
		}
	}
	time.AfterFunc(checkInterval, correctTimers)
}

// Sleep waits until the instant or until wake, which may be nil, has a value. It returns false if ctx is done.
func Sleep(ctx context.Context, until Instant, wake <-chan struct{}) bool {
	due := make(chan struct{})
	defer AfterFunc(until, func() { close(due) }).Stop()
	select {
	case <-due:
	case <-wake:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
