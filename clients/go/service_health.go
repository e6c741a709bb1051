package coracle

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"
	"unicode"

	"coracle.invalid/client/api"
)

const (
	noteBytes         = 256
	failuresToChange  = 3
	successesToChange = 2
	// While the instance is starting, the pause between probes doubles from one of these to the other.
	firstStartupPause = 100 * time.Millisecond
	lastStartupPause  = time.Second
)

// HealthCheck decides the status of a registered instance. The instance is not picked until the first success. After
// that, three consecutive failures make it critical, and two consecutive successes restore it.
type HealthCheck struct {
	// Probe returns nil if the instance works, or a [HealthWarning]. Any other error or a panic is a failure, and its
	// text becomes the instance's note. Calls never overlap, so Probe must return when ctx is done.
	Probe func(ctx context.Context) error
	// Interval is the pause between probes. Zero means the default, 5 s. A starting instance is probed more often.
	Interval time.Duration
	// Timeout is the time after which a probe counts as a failure. Zero means the default, 2 s.
	Timeout time.Duration
}

// HealthWarning is the error of a probe whose instance still works and is picked, but needs attention for this reason.
type HealthWarning string

func (w HealthWarning) Error() string { return string(w) }

// health is a status with its note.
type health struct {
	status api.InstanceStatus
	note   string
}

func overridesCheck(status api.InstanceStatus) bool {
	return status == api.InstanceStatusMaintenance || status == api.InstanceStatusDraining
}

// toNote makes a valid note of any text.
func toNote(text string) string {
	note := strings.TrimSpace(strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, text))
	if len(note) > noteBytes {
		return strings.ToValidUTF8(note[:noteBytes-3], "") + "..."
	}
	return note
}

// checker runs a HealthCheck, and turns the results of its probes into a status.
type checker struct {
	HealthCheck
	// overdue gets the result of a probe that has outlasted its timeout.
	overdue             chan error
	failures, successes int

	mu sync.Mutex
	// current is the result that last changed the status.
	current      health
	hasSucceeded bool
}

func newChecker(check HealthCheck) (*checker, error) {
	check.Interval, check.Timeout = cmp.Or(check.Interval, 5*time.Second), cmp.Or(check.Timeout, 2*time.Second)
	if check.Probe == nil || min(check.Interval, check.Timeout) < time.Millisecond {
		return nil, invalid("a health check needs a Probe, and an Interval and Timeout of at least 1 ms")
	}
	return &checker{HealthCheck: check, current: health{status: api.InstanceStatusStarting}}, nil
}

func (c *checker) state() (current health, hasSucceeded bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.current, c.hasSucceeded
}

func (c *checker) run(ctx context.Context, changed chan<- struct{}) {
	started, startupPause := time.Now(), firstStartupPause
	for ctx.Err() == nil {
		result := c.probe(ctx)
		// The quick probes at startup must not make a slow start critical sooner than normal ones would.
		if c.record(result, time.Since(started)/failuresToChange < c.Interval) {
			signal(changed)
		}
		pause := c.Interval
		if current, _ := c.state(); current.status == api.InstanceStatusStarting {
			pause = min(startupPause, pause)
		}
		startupPause = min(startupPause*2, lastStartupPause)
		sleep(ctx, pause-pause/10+rand.N(pause/5))
	}
}

func (c *checker) probe(ctx context.Context) health {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()

	timedOut := health{api.InstanceStatusCritical, "the health check timed out after " + c.Timeout.String()}
	if c.overdue != nil {
		select {
		case <-c.overdue:
			c.overdue = nil
		case <-ctx.Done():
			return timedOut
		}
	}

	// Close does not wait for this goroutine, which runs the application's code.
	result := make(chan error, 1)
	go func() {
		err := errors.New("the health check ended its goroutine")
		defer func() {
			if panicked := recover(); panicked != nil {
				err = fmt.Errorf("the health check panicked: %v", panicked)
			}
			result <- err
		}()
		err = c.Probe(ctx)
	}()

	select {
	case <-ctx.Done():
		c.overdue = result
		return timedOut
	case err := <-result:
		switch {
		case err == nil:
			return health{status: api.InstanceStatusPassing}
		case ctx.Err() != nil:
			return timedOut
		case errors.As(err, new(HealthWarning)):
			return health{api.InstanceStatusWarning, toNote(err.Error())}
		}
		return health{api.InstanceStatusCritical, toNote(err.Error())}
	}
}

// record applies a probe's result, and reports whether the status changed.
func (c *checker) record(result health, isEarly bool) (changes bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch result.status {
	case c.current.status:
		c.failures, c.successes = 0, 0
	case api.InstanceStatusCritical:
		c.failures, c.successes = c.failures+1, 0
		changes = c.failures >= failuresToChange && (c.hasSucceeded || !isEarly)
	default:
		c.failures, c.successes = 0, c.successes+1
		changes = !c.hasSucceeded || c.successes >= successesToChange
		c.hasSucceeded = true
	}
	if changes {
		c.current, c.failures, c.successes = result, 0, 0
	}
	return changes
}
