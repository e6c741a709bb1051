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
	// firstPolling is how long a stream polls before it tries to stream again. Each failed attempt quadruples that.
	firstPolling = 2 * time.Second
	maxPolling   = time.Minute
)

var errBuffered = errors.New("a proxy holds back the stream")

// startPolling limits the next responses. A slow response looks the same as a buffering proxy, so that does not last.
func (s *stream) startPolling() {
	s.isBuffered = true
	s.pollsUntil = time.Now().Add(min(firstPolling<<(2*min(s.timesHeldBack, 3)), maxPolling))
	s.timesHeldBack++

	if s.timesHeldBack == 2 {
		s.log.Warn("coracle: a stream is held back, so it polls and may fall behind; turn off response buffering in the proxy",
			"stream", s.request.String())
	}
}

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
		limit = max(limit, bufferedPause+minProbeInterval)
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
