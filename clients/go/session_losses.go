package coracle

import (
	"context"
	"encoding/json"
	"strings"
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
	// maxChannelSessions is the most sessions that the server accepts for one stream.
	maxChannelSessions = 200
)

// lossChannels divides a client's sessions among as few streams as the server allows.
type lossChannels struct {
	mu  sync.Mutex
	all []*lossChannel
}

func (l *lossChannels) add(session *Session, after int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, channel := range l.all {
		if channel.add(session, after) {
			return
		}
	}

	channel := &lossChannel{client: session.client, sessions: map[string]*listenedSession{}}
	channel.add(session, after)
	l.all = append(l.all, channel)
}

func (l *lossChannels) remove(session *Session) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, channel := range l.all {
		channel.remove(session)
	}
}

// lossChannel is one stream of changes to a client's own sessions. It only brings renewals forward: they decide what
// was lost, so a channel that fails or lags costs time but no safety.
type lossChannel struct {
	client *Client

	mu        sync.Mutex
	sessions  map[string]*listenedSession
	isRunning bool
	// position is the revision up to which the current stream has reported changes, or nil before it has started.
	position *int64
	// firstReport is when the current stream sent its first frame, or zero.
	firstReport time.Time
}

type listenedSession struct {
	session *Session
	since   time.Time
	// after is the revision up to which its changes are of no interest.
	after int64
	// mayHaveChanged is set if the stream has reported a change, or may have missed one.
	mayHaveChanged bool
	// isCovered is whether the current stream was opened for it.
	isCovered bool
}

func (l *lossChannel) add(session *Session, after int64) (hadRoom bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.sessions) == maxChannelSessions {
		return false
	}

	l.sessions[session.id] = &listenedSession{session: session, since: time.Now(), after: after}
	if !l.isRunning {
		l.isRunning = true
		l.client.tasks.start(l.run)
	}
	return true
}

func (l *lossChannel) remove(session *Session) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.sessions, session.id)
}

// run keeps a stream open that covers all sessions, until none is left.
func (l *lossChannel) run() {
	var scope []string
	stop := func() {}
	for sleep(l.client.open, lossInterval) {
		l.renewChanged()
		if l.needsOtherStream(scope) {
			stop()
			scope = l.cover()
			stop = l.open(scope)
		}
		if len(scope) == 0 && l.finish() {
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

func (l *lossChannel) needsOtherStream(scope []string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	// A steady flow of new sessions must not replace each stream before it has reported anything.
	mayReplace := len(scope) == 0 || !l.firstReport.IsZero() && time.Since(l.firstReport) >= lossDelay
	isInUse := false
	for _, s := range l.sessions {
		if mayReplace && !s.isCovered && time.Since(s.since) >= lossDelay {
			return true
		}
		isInUse = isInUse || s.isCovered
	}
	return !isInUse
}

// cover returns the sessions for the next stream, which continues at the position of the last.
func (l *lossChannel) cover() (scope []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, s := range l.sessions {
		if time.Since(s.since) >= lossDelay {
			s.mayHaveChanged = s.mayHaveChanged || !s.isCovered && l.position != nil && *l.position > s.after
			s.isCovered = true
			scope = append(scope, id)
		}
	}

	l.firstReport = time.Time{}
	if len(scope) == 0 {
		l.position = nil
	}
	return scope
}

func (l *lossChannel) renewChanged() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.sessions {
		if s.isCovered && s.mayHaveChanged {
			s.mayHaveChanged = false
			signal(s.session.renewNow)
		}
	}
}

// open starts the stream for a scope. stop waits for its end.
func (l *lossChannel) open(scope []string) (stop func()) {
	if len(scope) == 0 {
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
	}
}

func (l *lossChannel) follow(ctx context.Context, scope []string) {
	request := wire.New("GET", "/v1/changes").Param("family", "sessions").Param("interval", lossInterval)
	request.AddHeader("Coracle-Sessions", strings.Join(scope, ","))

	reader := &lossReader{l, ctx}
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
	ctx context.Context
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
			s.mayHaveChanged = s.mayHaveChanged || s.after < revision
		}
	}
	for _, id := range changed.Names {
		if s := r.sessions[id]; s != nil && s.after < revision {
			s.mayHaveChanged = true
		}
	}
	r.position = &revision
	if r.firstReport.IsZero() {
		r.firstReport = time.Now()
	}
}
