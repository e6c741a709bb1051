package coracle

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"time"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/wire"
)

const defaultHeartbeat = 5 * time.Second

// frame is one line of a stream.
type frame struct {
	Type     string          `json:"type"`
	Revision int64           `json:"revision"`
	After    *int64          `json:"after"`
	From     int64           `json:"from"`
	To       int64           `json:"to"`
	More     bool            `json:"more"`
	Time     time.Time       `json:"time"`
	Reason   string          `json:"reason"`
	Items    json.RawMessage `json:"items"`
	Events   json.RawMessage `json:"events"`
	Changes  json.RawMessage `json:"changes"`
	Summary  json.RawMessage `json:"summary"`
	Problem  json.RawMessage `json:"problem"`
	Strategy string          `json:"strategy"`

	// messages replaces Events in the result of readTopicFrame.
	messages []api.TopicMessage
}

// frameHandler interprets one kind of stream, and tracks the position to resume from.
type frameHandler interface {
	// resume prepares for a new connection, and adds the position to its request.
	resume(request *wire.Request)
	// handle passes a frame on. It returns errStopped if the consumer wants no more.
	handle(frame *frame) error
	// reconnecting reports a failed connection, and returns whether the consumer wants more.
	reconnecting(cause error) bool
	// recoverFromRestore returns whether resume can continue after epoch_changed.
	recoverFromRestore() bool
	// startOver forgets the position and reports a gap. It returns whether the consumer wants more.
	startOver() bool
}

var errStopped = errors.New("the consumer left the loop")

// stream is a series of connections that together deliver each frame once.
type stream struct {
	transport *transport
	log       *slog.Logger
	request   *wire.Request
	handler   frameHandler
	// interval is the heartbeat that the consumer has asked for.
	interval time.Duration
	// readTimeout is how long a read may block before the connection counts as dead.
	readTimeout  time.Duration
	delays       backoff
	hasConnected bool
	// source is the cluster of the last connection, to which the position refers.
	source cluster
	// isBuffered is set while a proxy seems to hold back frames until the response ends.
	isBuffered bool
	pollsUntil time.Time
	// timesHeldBack counts the consecutive attempts to stream that have failed in this way.
	timesHeldBack int
	// extraFrames makes room in a buffered response for the parts of a large snapshot.
	extraFrames int
	// hasSynced is set once the consumer has been told that the stream has caught up, until a connection fails.
	hasSynced bool
}

// stream feeds handler until the consumer stops, which returns nil, or until an error that reconnecting cannot fix.
// The first connection must succeed within the call timeout. After that, a stream outlasts any outage.
func (c *Client) stream(ctx context.Context, request *wire.Request, heartbeat time.Duration, handler frameHandler) error {
	if request.Err != nil {
		return invalid("%v", request.Err)
	}

	ctx, stop := either(ctx, c.open)
	defer stop()
	s := &stream{
		transport: c.transport, handler: handler, readTimeout: max(heartbeat*5/2, time.Second),
		request: request.Clone().Param("watch", true), interval: heartbeat, log: c.log,
	}

	started := time.Now()
	for attempt := 1; ctx.Err() == nil; attempt++ {
		route := c.transport.routes.current()
		failed, err := s.connect(ctx, route)
		if ctx.Err() != nil && err != errStopped {
			break
		} else if err == errStopped {
			return nil
		} else if err != nil {
			return err
		} else if failed == nil {
			continue
		}

		s.hasSynced = false
		if failed.leavesNode {
			c.transport.routes.failOver(route)
		}
		if errors.Is(failed.err, ErrEpochChanged) && handler.recoverFromRestore() {
			continue
		}

		delay := s.delays.after(failed.err)
		if s.hasConnected && !failed.isRetryable && !c.transport.mayPass(failed.err) {
			return failed.final(false)
		}
		if !s.hasConnected && (!failed.isRetryable || time.Since(started)+delay > c.transport.timeout ||
			failed.isMisconfigured && c.transport.routes.hasTriedAll(attempt)) {
			return failed.final(false)
		}

		if s.hasConnected && !handler.reconnecting(failed.final(false)) {
			return nil
		}
		sleep(ctx, delay)
	}
	return interrupted(ctx, request)
}

func (s *stream) heartbeat() time.Duration {
	if s.isBuffered && s.extraFrames > 0 {
		// Heartbeats use up the frames that the snapshot does not need.
		return time.Second
	}
	return s.interval
}

// connect reads one connection to its end. It returns why the connection failed, or an error from the handler. It
// returns neither if the next connection simply continues this one.
func (s *stream) connect(ctx context.Context, route *route) (*failure, error) {
	s.isBuffered = s.isBuffered && (s.extraFrames > 0 || time.Now().Before(s.pollsUntil))
	request := s.request.Clone().Param("heartbeat", s.heartbeat())
	request.IsStream = true
	s.handler.resume(request)

	ctx, finish := s.transport.whileResponsive(ctx, route)
	defer finish()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watchdog := newWatchdog(route, cancel)
	patience, isLimited := min(attemptTimeout, s.transport.timeout), s.isBuffered
	if isLimited {
		// The node ends the response after "synced" and one more frame, which makes it a long poll.
		request.Param("limit", 2+s.extraFrames).AddHeader("Coracle-Catch-Up", "true")
		patience += s.readTimeout + time.Duration(s.extraFrames)*time.Second
		watchdog.trust()
	}

	watchdog.start(patience)
	head, failed := s.transport.open(ctx, route, request, "")
	watchdog.stop()
	if failed != nil && context.Cause(ctx) == errBuffered {
		s.startPolling()
		return nil, nil
	} else if failed != nil {
		return failed, nil
	}
	defer head.Body.Close()

	previous := s.source
	// A restored cluster recognizes an old position itself. Any other would take it for one of its own.
	if s.source = clusterOf(head.Header); s.source.conflictsWith(previous) && s.source.epoch <= previous.epoch {
		if !s.handler.startOver() {
			return nil, errStopped
		}
		err := &UnreachableError{newBase(ErrUnreachable, nil, "the cluster at %s has been replaced", route.base)}
		return &failure{err: err, isRetryable: true}, nil
	}

	affinity := &s.transport.routes.affinity
	defer affinity.onSwitch(func() { cancel(errSwitched) })()
	if affinity.hasLeft(s.source) {
		cancel(errSwitched)
	}

	// A bufio.Reader has no limit on the length of a line, unlike a bufio.Scanner.
	lines := bufio.NewReader(&watchedReader{head.Body, watchdog, s.readTimeout})
	isInSnapshot := false
	for hasFrames := false; ; hasFrames = true {
		line, err := lines.ReadBytes('\n')
		if context.Cause(ctx) == errBuffered {
			s.startPolling()
			return nil, nil
		} else if ctx.Err() != nil || err != nil {
			if err == nil || err == io.EOF {
				err = errors.New("the stream ended")
			}
			return connectionFailure(ctx, route, request, err, true), nil
		}

		route.noteFrame()
		if len(bytes.TrimSpace(line)) == 0 {
			continue
		}

		frame, err := s.parse(line)
		if err != nil {
			failed := &failure{err: malformedFrame(request, err), leavesNode: true}
			if hasFrames {
				// The node would send the same frame again.
				return nil, failed.err
			}
			return failed, nil
		}
		if frame.Type == "error" {
			return s.errorFrame(request, frame), nil
		}

		s.hasConnected = true
		if !isLimited && (frame.Type == "synced" || frame.Type == "summary") {
			s.timesHeldBack = 0
			watchdog.trust()
		}
		if frame.Type == "synced" {
			if s.hasSynced {
				frame.Type = "progress"
			}
			s.hasSynced = true
		}

		if err := s.handler.handle(frame); err == errStopped {
			return nil, err
		} else if err != nil {
			return nil, malformedFrame(request, err)
		}

		if isLimited && frame.Type == "bye" && frame.Reason == "limit" {
			if isInSnapshot {
				s.extraFrames = 2*s.extraFrames + 2
			} else {
				s.extraFrames = 0
			}
			// Reading the end of the response keeps the connection.
			_, _ = lines.ReadByte()
			return nil, nil
		}

		if frame.Type == "lagged" || frame.Type == "bye" {
			err := &UnreachableError{newBase(ErrUnreachable, nil, "%s ended the stream: %s %s", route.base, frame.Type, frame.Reason)}
			return &failure{err: err, isRetryable: true, leavesNode: frame.Type == "bye"}, nil
		}
		s.delays, isInSnapshot = backoff{}, frame.Type == "snapshot" && frame.More
	}
}

func (s *stream) errorFrame(request *wire.Request, frame *frame) *failure {
	problem := parseProblem(request, frame.Problem)
	if problem == nil {
		return &failure{err: malformedFrame(request, errors.New("the error frame has no problem")), leavesNode: true}
	}
	failed := problemFailure(problem)
	// The token expired during the stream. The next connection gets a new one, or fails for good.
	if problem.Code == ErrUnauthenticated && s.transport.hasReplaceableCredentials() {
		failed.isRetryable = true
	}
	return failed
}

func (s *stream) parse(line []byte) (*frame, error) {
	if _, isTopic := s.handler.(*topicReader); isTopic {
		if parsed, ok := readTopicFrame(line); ok {
			return parsed, nil
		}
	}
	return parseFrame(line)
}

// parseFrame ignores the fields of an unknown frame, because they can have any type.
func parseFrame(line []byte) (*frame, error) {
	var f frame
	err := json.Unmarshal(line, &f)
	if err == nil {
		return &f, nil
	}
	var tag struct{ Type string }
	if json.Unmarshal(line, &tag) != nil {
		return nil, err
	}
	switch tag.Type {
	case "snapshot", "synced", "change", "changed", "summary", "progress", "gap", "lagged", "bye", "error":
		return nil, err
	}
	return &frame{Type: tag.Type}, nil
}

func malformedFrame(request *wire.Request, cause error) *ProtocolError {
	return &ProtocolError{newBase(ErrProtocol, cause, "a line in the stream of %v is not what Coracle sends", request)}
}
