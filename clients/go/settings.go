package coracle

import (
	"slices"
	"strings"
	"time"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/wire"
)

// Option modifies a call. Each method lists the options that it takes, and returns an [InvalidError] for any other.
// Every write that takes options also takes a [Fence].
type Option interface {
	option() option
}

// option either sends a parameter, or changes a setting that the client acts on.
type option struct {
	name  string
	param string
	value any
	set   func(*settings)
}

func (o option) option() option { return o }

// settings are the options of one call.
type settings struct {
	params      []option
	headers     map[string]string
	fences      []Fence
	session     *Session
	ttl         *time.Duration
	wait        *time.Duration
	after       *int64
	heartbeat   time.Duration
	concurrency int
	visibility  *time.Duration
	grace       time.Duration
	timeLimit   time.Duration
	within      []*Claim
	linger      time.Duration
	standsBy    bool
	onGap       func(api.Gap)
	ownKey      *string
}

// parseOptions checks options against the space-separated names in accepted. It records mistakes in request.
func parseOptions(request *wire.Request, options []Option, accepted string) *settings {
	s := &settings{heartbeat: defaultHeartbeat, concurrency: 1, linger: time.Second}
	for _, given := range options {
		if given == nil {
			request.Fail("an option of %v is nil", request)
			continue
		}
		switch o := given.option(); {
		case !slices.Contains(strings.Fields(accepted), o.name):
			request.Fail("the option %s does not apply to %v, which takes: %s", o.name, request, accepted)
		case o.set != nil:
			o.set(s)
		default:
			s.params = append(s.params, o)
		}
	}

	if s.ownKey != nil {
		if request.OwnKey = *s.ownKey; request.OwnKey == "" || !wire.IsPrintable(request.OwnKey) {
			request.Fail("the idempotency key cannot be %q: use printable ASCII", request.OwnKey)
		}
	}
	if s.session != nil && s.session.client == nil {
		request.Fail("InSession needs a session from Client.Session")
	}
	if s.session != nil {
		s.session.isPassedOn.Store(true)
	}
	if s.session != nil && s.ttl != nil {
		request.Fail("TTL cannot be combined with InSession, because the session has its own TTL")
	}
	return s
}

// applyOptions is like parseOptions, and also adds the parameters and fences to the request.
func applyOptions(request *wire.Request, options []Option, accepted string) *settings {
	s := parseOptions(request, options, accepted)
	s.applyParams(request)
	s.applyFences(request)
	return s
}

// withOptions is for calls whose options all go to the server.
func withOptions(request *wire.Request, options []Option, accepted string) *wire.Request {
	applyOptions(request, options, accepted).applyDurations(request)
	return request
}

func (s *settings) applyParams(request *wire.Request) {
	for _, o := range s.params {
		request.Param(o.param, o.value)
	}
}

func (s *settings) applyFences(request *wire.Request) {
	for _, fence := range s.fences {
		if len(fence.holds) == 0 {
			request.Fail("the fence is empty: use one from a claim or from NewFence")
		}
		request.AddHeader("If-Held", fence.String())
	}
}

// applyDurations adds the lifetime and the wait, for calls that leave them to the server.
func (s *settings) applyDurations(request *wire.Request) {
	if s.session != nil {
		request.Param("session", s.session.id)
	}
	if s.ttl != nil {
		request.Param("ttl", *s.ttl)
	}
	if s.wait != nil {
		request.Param("wait", max(*s.wait, 0))
	}
}

// fields returns a value and the settings as the JSON object of a batch item or transaction operation.
func (s *settings) fields(value Value) map[string]any {
	fields := map[string]any{"value_base64": append([]byte{}, value.Bytes...)}
	if value.ContentType != "" {
		fields["content_type"] = value.ContentType
	}
	for _, o := range s.params {
		fields[o.param] = o.value
	}
	if s.headers != nil {
		fields["headers"] = s.headers
	}
	if s.session != nil {
		fields["session"] = s.session.id
	}
	if s.ttl != nil {
		fields["ttl"] = api.Duration(*s.ttl)
	}
	return fields
}

// maxWaitStep is the longest wait of one request. A longer wait repeats it, so a dead connection is noticed in time.
const maxWaitStep = 10 * time.Second

// waitSteps divides a wait into requests.
type waitSteps struct {
	limit   *time.Duration // nil is unlimited
	started time.Time
}

func (s *settings) steps() waitSteps { return waitSteps{s.wait, time.Now()} }

// next returns how long the next request may wait, and whether it is the last.
func (w waitSteps) next() (wait time.Duration, isLast bool) {
	if w.limit == nil {
		return maxWaitStep, false
	}
	left := max(*w.limit, 0) - time.Since(w.started)
	return max(min(left, maxWaitStep), 0), left <= maxWaitStep
}
