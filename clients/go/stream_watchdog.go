package coracle

import (
	"context"
	"errors"
	"io"
	"time"
)

const (
	// bufferedPause is how long a responsive node may send nothing on a stream that has not caught up yet.
	bufferedPause = 2500 * time.Millisecond
	// unbufferedPause between two frames of one response shows that the first was not held back.
	unbufferedPause = 500 * time.Millisecond
)

var errBuffered = errors.New("a proxy holds back the stream")

// watchdog ends a stream's connection if it is dead, or if a proxy buffers it.
type watchdog struct {
	route  *route
	cancel context.CancelCauseFunc
	dead   *time.Timer
	// buffered is nil unless it is running.
	buffered  *time.Timer
	isTrusted bool
}

func newWatchdog(route *route, cancel context.CancelCauseFunc) *watchdog {
	w := &watchdog{route: route, cancel: cancel, dead: time.AfterFunc(time.Hour, func() { cancel(nil) })}
	w.dead.Stop()
	return w
}

// trust ends the search for a buffering proxy.
func (w *watchdog) trust() { w.isTrusted = true }

// start begins a wait for data.
func (w *watchdog) start(limit time.Duration) {
	if !w.isTrusted {
		started := time.Now()
		w.buffered = time.AfterFunc(bufferedPause, func() {
			if w.route.liveness.wasHeardSince(started) {
				w.cancel(errBuffered)
			}
		})
		// A short heartbeat must not end every connection before the cause is found.
		limit = max(limit, bufferedPause+probeInterval)
	}
	w.dead.Reset(limit)
}

func (w *watchdog) stop() {
	w.dead.Stop()
	if w.buffered != nil {
		w.buffered.Stop()
		w.buffered = nil
	}
}

// watchedReader runs a watchdog only during reads, so that a slow consumer is not mistaken for a dead connection.
type watchedReader struct {
	reader   io.Reader
	watchdog *watchdog
	limit    time.Duration
}

func (r *watchedReader) Read(buffer []byte) (int, error) {
	r.watchdog.start(r.limit)
	defer r.watchdog.stop()
	return r.reader.Read(buffer)
}
