package clock

import (
	"testing"
	"time"
)

func TestOnlyForwardJumpsOfTheWallClockCount(t *testing.T) {
	var counter jumpCounter
	for _, reading := range []struct{ monotonic, wall, want time.Duration }{
		{1, 1, 1},
		{2, 62, 62},    // a suspend of a minute
		{3, -3537, 63}, // the time is set back by an hour
		{4, -3526, 74}, // a suspend after that
	} {
		got := counter.read(reading.monotonic*time.Second, reading.wall*time.Second)
		if got != reading.want*time.Second {
			t.Fatalf("got %s for %+v", got, reading)
		}
	}
}
