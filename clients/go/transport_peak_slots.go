package coracle

import (
	"slices"
	"sort"
	"sync"
	"time"
)

// peakRenewals limits the renewals in flight. Each has a connection, so more would spend their time on handshakes, or
// keep a starved node starved.
const peakRenewals = 256

// peakSlots admits peakRenewals renewals at once. Of the others, the one with the earliest deadline goes first, so that
// a short TTL does not run out behind long ones.
type peakSlots struct {
	mu       sync.Mutex
	inFlight int
	// waiting is sorted by deadline.
	waiting []*waitingRenewal
}

type waitingRenewal struct {
	deadline time.Time
	granted  chan struct{}
	hasLeft  bool
}

// request joins the wait queue. The caller must call release once, whether or not granted has been closed.
func (s *peakSlots) request(deadline time.Time) (granted <-chan struct{}, release func()) {
	renewal := &waitingRenewal{deadline: deadline, granted: make(chan struct{})}
	s.mu.Lock()
	defer s.mu.Unlock()

	position := sort.Search(len(s.waiting), func(i int) bool { return s.waiting[i].deadline.After(deadline) })
	s.waiting = slices.Insert(s.waiting, position, renewal)
	s.admit()
	return renewal.granted, func() { s.release(renewal) }
}

func (s *peakSlots) release(renewal *waitingRenewal) {
	s.mu.Lock()
	defer s.mu.Unlock()
	select {
	case <-renewal.granted:
		s.inFlight--
		s.admit()
	default:
		renewal.hasLeft = true
	}
}

// admit grants the free slots. The caller holds mu.
func (s *peakSlots) admit() {
	for ; s.inFlight < peakRenewals && len(s.waiting) > 0; s.waiting = s.waiting[1:] {
		if next := s.waiting[0]; !next.hasLeft {
			s.inFlight++
			close(next.granted)
		}
	}
}
