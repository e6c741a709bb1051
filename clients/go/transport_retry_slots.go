package coracle

import (
	"context"
	"slices"
	"sort"
	"sync"
	"time"
)

// maxRetries limits the renewals in flight that follow a failed one. If a backlog waited at a starved node instead of
// here, each request would time out before its turn, and the retries would keep it that way.
const maxRetries = 256

// retrySlots admits maxRetries renewals at once. Of the others, the one with the earliest deadline goes first, so that
// a short TTL does not run out behind long ones.
type retrySlots struct {
	mu       sync.Mutex
	inFlight int
	// waiting is sorted by deadline.
	waiting []*waitingRetry
}

type waitingRetry struct {
	deadline time.Time
	granted  chan struct{}
	hasLeft  bool
}

// take waits until it has a slot or ctx is done. In both cases, the caller must call release once.
func (s *retrySlots) take(ctx context.Context, deadline time.Time) (release func()) {
	retry := &waitingRetry{deadline: deadline, granted: make(chan struct{})}
	s.mu.Lock()
	position := sort.Search(len(s.waiting), func(i int) bool { return s.waiting[i].deadline.After(deadline) })
	s.waiting = slices.Insert(s.waiting, position, retry)
	s.admit()
	s.mu.Unlock()
	select {
	case <-retry.granted:
	case <-ctx.Done():
	}
	return func() { s.release(retry) }
}

func (s *retrySlots) release(retry *waitingRetry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	select {
	case <-retry.granted:
		s.inFlight--
		s.admit()
	default:
		retry.hasLeft = true
	}
}

// admit grants the free slots. The caller holds mu.
func (s *retrySlots) admit() {
	for ; s.inFlight < maxRetries && len(s.waiting) > 0; s.waiting = s.waiting[1:] {
		if next := s.waiting[0]; !next.hasLeft {
			s.inFlight++
			close(next.granted)
		}
	}
}
