package coracle

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"time"
)

const (
	// maxCombinedBytes limits the encoded items of one batch.
	maxCombinedBytes = 256 << 10
	// maxSendHold is the longest that a send waits for the request before it, which may have stalled.
	maxSendHold = time.Second
)

// sendLanes combine concurrent sends and publishes. Each queue or topic has one request in flight, and the calls that
// arrive meanwhile leave together when it ends.
type sendLanes struct {
	// maxHold is maxSendHold, or less if a call needs most of a short timeout for its own request.
	maxHold time.Duration

	// mu also guards all lanes, and the state of their calls and flights.
	mu sync.Mutex
	// busy has no entry for an object without a request in flight.
	busy map[object]*sendLane
}

type sendLane struct {
	object
	// holder is the newest request. Only its end lets the waiting calls leave.
	holder  *flight
	waiting []*pendingSend
	// watchdog runs while calls are waiting, and fires when the oldest has waited too long.
	watchdog *time.Timer
}

type sendState int

const (
	// sendWaiting means that no request can store the message yet.
	sendWaiting sendState = iota
	sendInBatch
	sendAlone
	sendAbandoned
)

// flight is one request of a lane, and the single calls that replace it if it is rejected.
type flight struct {
	calls []*pendingSend
	// ctx is done when all callers have left, and callers counts those that have not.
	ctx     context.Context
	cancel  context.CancelFunc
	callers int
}

// enter makes a call the holder of its lane if that is idle, and otherwise queues it. The holder has to send by itself,
// and then to call leave. A call without an item is not queued.
func (s *sendLanes) enter(target object, call *pendingSend) (leave func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if lane := s.busy[target]; lane != nil {
		if call.item != nil {
			lane.waiting = append(lane.waiting, call)
			s.watch(lane)
		}
		return nil
	}

	own := &flight{}
	lane := &sendLane{object: target, holder: own}
	if s.busy == nil {
		s.busy = map[object]*sendLane{}
	}
	s.busy[target] = lane
	return func() { s.leave(lane, own) }
}

// leave hands the lane to a goroutine if calls are waiting, so that the holder's caller can return.
func (s *sendLanes) leave(lane *sendLane, ended *flight) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case lane.holder != ended:
	case len(lane.waiting) == 0:
		delete(s.busy, lane.object)
	default:
		lane.client.tasks.start(func() { s.drain(lane, s.next(lane, ended)) })
	}
}

// drain sends a flight and those that follow, until the lane is idle or has another holder.
func (s *sendLanes) drain(lane *sendLane, current *flight) {
	for ; current != nil; current = s.next(lane, current) {
		lane.fly(current)
		current.cancel()
	}
}

// next returns the flight that follows one that has ended, or nil.
func (s *sendLanes) next(lane *sendLane, ended *flight) *flight {
	// Callers that have just got their results often send again at once, and would otherwise miss this batch.
	yieldWhileGrowing(maxBatch, func() int {
		s.mu.Lock()
		defer s.mu.Unlock()
		return len(lane.waiting)
	})

	s.mu.Lock()
	defer s.mu.Unlock()
	if lane.holder != ended {
		return nil
	}
	return s.depart(lane)
}

// depart makes the oldest waiting calls the lane's holder. If there are none, the lane becomes idle. It needs the mutex.
func (s *sendLanes) depart(lane *sendLane) *flight {
	lane.dropAbandoned()
	count := lane.batchLength()
	calls := slices.Clone(lane.waiting[:count])
	lane.waiting = slices.Delete(lane.waiting, 0, count)
	s.restartWatch(lane)
	if count == 0 {
		lane.holder = nil
		delete(s.busy, lane.object)
		return nil
	}

	next := &flight{calls: calls, callers: count}
	next.ctx, next.cancel = context.WithCancel(lane.client.open)
	if count > 1 {
		for _, call := range calls {
			call.state = sendInBatch
			call.flight = next
		}
	}
	lane.holder = next
	return next
}

func (l *sendLane) dropAbandoned() {
	l.waiting = slices.DeleteFunc(l.waiting, func(call *pendingSend) bool { return call.state == sendAbandoned })
}

// batchLength returns how many of the waiting calls fit into one request.
func (l *sendLane) batchLength() int {
	bytes := 0
	for i, call := range l.waiting {
		bytes += len(call.item)
		if i == maxBatch || i > 0 && bytes > maxCombinedBytes {
			return i
		}
	}
	return len(l.waiting)
}

// watch starts the watchdog if calls are waiting without one. It needs the mutex.
func (s *sendLanes) watch(lane *sendLane) {
	if lane.watchdog != nil || len(lane.waiting) == 0 {
		return
	}

	var timer *time.Timer
	timer = time.AfterFunc(s.maxHold-time.Since(lane.waiting[0].started), func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if lane.watchdog == timer {
			s.overtake(lane)
		}
	})
	lane.watchdog = timer
}

func (s *sendLanes) restartWatch(lane *sendLane) {
	if lane.watchdog != nil {
		lane.watchdog.Stop()
		lane.watchdog = nil
	}
	s.watch(lane)
}

// overtake sends the oldest waiting calls although a request is in flight. It needs the mutex.
func (s *sendLanes) overtake(lane *sendLane) {
	if lane.waiting[0].state == sendAbandoned {
		// The other calls have not waited as long.
		lane.dropAbandoned()
		s.restartWatch(lane)
		return
	}

	next := s.depart(lane)
	lane.client.tasks.start(func() { s.drain(lane, next) })
}

// move changes the state of a call, and reports whether it had the expected one.
func (s *sendLanes) move(call *pendingSend, from, to sendState) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if call.state != from {
		return false
	}
	call.state = to
	return true
}

// abandon withdraws a call unless it is being sent alone, and returns the state that it had.
func (s *sendLanes) abandon(call *pendingSend) sendState {
	s.mu.Lock()
	defer s.mu.Unlock()
	state := call.state
	if state == sendInBatch {
		call.flight.callers--
		if call.flight.callers == 0 {
			call.flight.cancel()
		}
	}
	if state != sendAlone {
		call.state = sendAbandoned
	}
	return state
}

// yieldWhileGrowing lets runnable goroutines add to a batch until it has the given size. It never waits for one that is
// blocked.
func yieldWhileGrowing(enough int, size func() int) {
	const maxTurns = 4
	seen := size()
	for turn := 0; turn < maxTurns && seen < enough; turn++ {
		runtime.Gosched()
		now := size()
		if now == seen {
			return
		}
		seen = now
	}
}
