package clock

import (
	"sync"
	"time"
)

// jumpCounter follows the monotonic clock, plus every forward jump of the wall clock. Such a jump may be a suspend, and
// ending a claim early is safe. Backward jumps are ignored.
type jumpCounter struct {
	lead  time.Duration // how far the wall clock was ahead of the monotonic one at the last reading
	jumps time.Duration
}

func (c *jumpCounter) read(monotonic, wall time.Duration) time.Duration {
	// The two clocks are not read at the same moment, so smaller differences are noise.
	if change := wall - monotonic - c.lead; change.Abs() > 50*time.Millisecond {
		c.lead += change
		c.jumps += max(change, 0)
	}
	return monotonic + c.jumps
}

var portable struct {
	sync.Mutex
	jumpCounter
}

func portableElapsed() time.Duration {
	portable.Lock()
	defer portable.Unlock()
	now := time.Now()
	return portable.read(now.Sub(start), now.Round(0).Sub(start))
}
