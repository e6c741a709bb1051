package coracle

import (
	"context"
	"encoding/json"
	"sync"
	"time"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/wire"
)

const (
	// lossDelay is how long a session is listened to before it causes any request, so a short hold causes none.
	lossDelay = 500 * time.Millisecond
	// lossInterval paces the frames of the channel, and the renewals that it brings forward.
	lossInterval = 250 * time.Millisecond
	// maxDoubtfulRenewals limits, per interval, the renewals of sessions that only may have changed.
	maxDoubtfulRenewals = 5
	// allSessions is the scope of a stream that is not limited to one session ID.
	allSessions = "*"
)

// lossChannel is a client's one stream of changes to its sessions. It only brings renewals forward: they decide what
// was lost, so a channel that fails or lags costs time but no safety.
type lossChannel struct {
	client *Client

	mu        sync.Mutex
	sessions  map[string]*listenedSession
	isRunning bool
	// position is the revision up to which the current stream has reported changes, or nil before it has started.
	position *int64
}

type listenedSession struct {
	session *Session
	since   time.Time
	// after is the revision up to which its changes are of no interest.
	after                  int64
	hasChanged, isDoubtful bool
}

func (l *lossChannel) add(session *Session, after int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	hasMissed := l.position != nil && *l.position > after
	l.sessions[session.id] = &listenedSession{session: session, since: time.Now(), after: after, isDoubtful: hasMissed}
	if !l.isRunning {
		l.isRunning = true
		l.client.tasks.start(l.run)
	}
}

func (l *lossChannel) remove(session *Session) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.sessions, session.id)
}

// run keeps a stream open that covers all sessions, until none is left.
func (l *lossChannel) run() {
	scope, stop := "", func() {}
	for sleep(l.client.open, lossInterval) {
		// A client that once had several sessions is likely to have them again.
		if wanted := l.renewChanged(); wanted != scope && (scope != allSessions || wanted == "") {
			stop()
			scope, stop = wanted, l.open(wanted)
		}
		if scope == "" && l.finish() {
			return
		}
	}
	stop()
}

func (l *lossChannel) finish() (isFinished bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.isRunning = len(l.sessions) > 0
	return !l.isRunning
}

// renewChanged returns the scope that the stream needs: none, a session ID, or allSessions.
func (l *lossChannel) renewChanged() (scope string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	doubtful := 0
	for id, s := range l.sessions {
		if time.Since(s.since) < lossDelay {
			continue
		}
		if scope == "" {
			scope = id
		} else {
			scope = allSessions
		}
		if s.isDoubtful && !s.hasChanged {
			doubtful++
		}
		if s.hasChanged || s.isDoubtful && doubtful <= maxDoubtfulRenewals {
			s.hasChanged, s.isDoubtful = false, false
			signal(s.session.renewNow)
		}
	}
	return scope
}

// open starts the stream for a scope. stop waits for its end.
func (l *lossChannel) open(scope string) (stop func()) {
	if scope == "" {
		return func() {}
	}
	ctx, cancel := context.WithCancel(l.client.open)
	done := make(chan struct{})
	go func() {
		defer close(done)
		l.follow(ctx, scope)
	}()
	return func() {
		cancel()
		<-done
		l.mu.Lock()
		defer l.mu.Unlock()
		l.position = nil
	}
}

func (l *lossChannel) follow(ctx context.Context, scope string) {
	// The watch of one session costs the node nothing while other sessions change.
	request := wire.New("GET", "/v1/sessions/{id}", scope).Param("initial", false)
	if scope == allSessions {
		request = wire.New("GET", "/v1/changes").Param("family", "sessions").Param("interval", lossInterval)
	}
	reader := &lossReader{l, ctx, scope}
	for {
		err := l.client.stream(ctx, request, defaultHeartbeat, reader)
		if ctx.Err() != nil {
			return
		} else if !l.client.transport.copyOutlasts(err) && !isAny(err, ErrEpochChanged) {
			l.client.log.Warn("coracle: sessions cannot be watched, so only their renewals detect a loss", "error", err)
			return
		}
		reader.startOver()
		sleep(ctx, rotationPoll)
	}
}

// lossReader marks the sessions that a stream reports.
type lossReader struct {
	*lossChannel
	ctx   context.Context
	scope string
}

func (r *lossReader) resume(request *wire.Request) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.position != nil {
		request.Param("after", *r.position)
	}
}

func (r *lossReader) reconnecting(error) bool  { return true }
func (r *lossReader) recoverFromRestore() bool { return false }

func (r *lossReader) startOver() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.position = nil
	for _, s := range r.sessions {
		s.after = 0
	}
	return true
}

func (r *lossReader) handle(frame *frame) error {
	switch frame.Type {
	case "synced", "progress":
		r.mark(frame.Revision, api.ChangedNames{})
	case "gap":
		r.mark(frame.To, api.ChangedNames{Many: true})
	case "change":
		r.mark(frame.Revision, api.ChangedNames{Names: []string{r.scope}})
	case "changed":
		var changes []api.ChangedNames
		if err := json.Unmarshal(frame.Changes, &changes); err != nil {
			return err
		}
		for _, changed := range changes {
			r.mark(frame.Revision, changed)
		}
		// Through a buffering proxy, each frame has its own request, so the node cannot keep the interval.
		sleep(r.ctx, lossInterval/2)
	}
	return nil
}

func (r *lossReader) mark(revision int64, changed api.ChangedNames) {
	r.mu.Lock()
	defer r.mu.Unlock()
	// A stream says nothing about the time before it started.
	if changed.Many || r.position == nil {
		for _, s := range r.sessions {
			s.isDoubtful = s.isDoubtful || s.after < revision
		}
	}
	for _, id := range changed.Names {
		if s := r.sessions[id]; s != nil && s.after < revision {
			s.hasChanged = true
		}
	}
	r.position = &revision
}
