package coracle

import (
	"log/slog"
	"net/url"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// abandonedLimit is how long an endpoint may respond to nothing after a request that its caller abandoned.
	abandonedLimit = time.Second
	// firstContactLimit is how long the first calls may reach no node before the client logs a warning.
	firstContactLimit = 2 * time.Second
)

// abandonedRequests detects a frozen node for callers whose deadlines end before an attempt times out.
type abandonedRequests struct {
	// responses counts the endpoint's responses.
	responses atomic.Int64
	// since is when the response to the first abandoned request was due, unless there has been any response since.
	since atomic.Pointer[time.Time]
}

func (a *abandonedRequests) noteResponse() {
	a.responses.Add(1)
	a.since.Store(nil)
}

// add records a request without a response, which was sent when the endpoint had this many responses.
func (a *abandonedRequests) add(due time.Time, responses int64) {
	if time.Now().After(due) && a.responses.Load() == responses {
		a.since.CompareAndSwap(nil, &due)
	}
}

func (a *abandonedRequests) areOverdue() bool {
	since := a.since.Load()
	return since != nil && time.Since(*since) >= abandonedLimit
}

// firstContact warns once about URLs that may be wrong, because a call would otherwise be silent for its whole timeout.
type firstContact struct {
	once sync.Once
	// isSettled is set when a node has been reached, or the client is closed.
	isSettled atomic.Bool
}

func (f *firstContact) expect(log *slog.Logger, endpoints []*url.URL) {
	f.once.Do(func() {
		time.AfterFunc(firstContactLimit, func() {
			if !f.isSettled.Load() {
				log.Warn("coracle: no node has responded yet: check CORACLE_URL or Config.URLs", "urls", endpoints)
			}
		})
	})
}
