package coracle

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptrace"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"coracle.invalid/client/internal/clock"
	"coracle.invalid/client/internal/wire"
)

// response is a complete successful response.
type response struct {
	request *wire.Request
	status  int
	header  http.Header
	body    []byte
	// sent is when the successful attempt started. Validity is counted from it.
	sent clock.Instant
}

func (r *response) isEmpty() bool {
	return r.status == http.StatusNoContent || r.status == http.StatusNotModified
}

// revision returns the revision that the response reflects, or 0.
func (r *response) revision() int64 {
	revision, _ := strconv.ParseInt(r.header.Get("Coracle-Revision"), 10, 64)
	return revision
}

func (r *response) decode(result any) error {
	err := json.Unmarshal(r.body, result)
	if err == nil {
		completeConfigs(result)
		return nil
	}
	// The body is not quoted, because it may contain a secret.
	failed := &ProtocolError{newBase(ErrProtocol, err, "the response to %v (status %d, %q) is not what Coracle sends",
		r.request, r.status, r.header.Get("Content-Type"))}
	failed.isUnknown = !r.request.IsRead()
	return failed
}

// decoded decodes the result of a call.
func decoded[T any](response *response, err error) (*T, error) {
	if err != nil {
		return nil, err
	}
	result := new(T)
	if err := response.decode(result); err != nil {
		return nil, err
	}
	return result, nil
}

// exchange sends a request once and reads the whole response. A large response that keeps arriving extends the
// timeout, at most until callDeadline.
func (t *transport) exchange(
	ctx context.Context, route *route, request *wire.Request, key string, timeout time.Duration, callDeadline time.Time,
) (*response, *failure) {
	limited, limit := startAttemptLimit(ctx, timeout+request.Wait, callDeadline)
	defer limit.stop()
	limited, finish := t.whileResponsive(limited, route)
	defer finish()
	if request.Wait > 0 {
		var stop context.CancelFunc
		limited, stop = t.routes.affinity.untilSwitch(limited)
		defer stop()
	}

	sent := clock.Now()
	head, failed := t.open(limited, route, request, key)
	if failed == nil {
		body, err := readSized(io.TeeReader(head.Body, limit), head.ContentLength)
		head.Body.Close()
		if err == nil {
			t.noteReport(head.Header)
			return accept(&response{request, head.StatusCode, head.Header, body, sent})
		}
		failed = connectionFailure(limited, route, request, err, true)
	}

	if ctx.Err() != nil && failed.isConnection {
		err := interrupted(ctx, request)
		err.setUnknown(failed.err.Effect() == EffectUnknown)
		return nil, &failure{err: err}
	}
	return nil, failed
}

// readSized is like [io.ReadAll], but starts with a buffer for the announced length, which is negative if unknown.
func readSized(body io.Reader, length int64) ([]byte, error) {
	// The length can be wrong, so a larger body has to arrive before it takes memory.
	const maxReserved = 4 << 20
	// ReadFrom needs spare room to notice the end.
	buffer := bytes.NewBuffer(make([]byte, 0, min(max(length, 0), maxReserved)+bytes.MinRead))
	_, err := buffer.ReadFrom(body)
	return buffer.Bytes(), err
}

// accept fails over if a successful response is a web page or other text that did not come from a node.
func accept(r *response) (*response, *failure) {
	if r.isEmpty() || r.header.Get(clusterHeader) != "" {
		return r, nil
	}
	if r.request.IsRawRead && r.header.Get(versionHeader) != "" {
		return r, nil
	}
	if err, isForeign := r.decode(new(json.RawMessage)).(*ProtocolError); isForeign {
		return nil, &failure{err: err, leavesNode: true}
	}
	return r, nil
}

// open returns the head of a successful response. After a 401, it tries once more if it can get another token.
func (t *transport) open(
	ctx context.Context, route *route, request *wire.Request, key string,
) (*http.Response, *failure) {
	if t.credentials == nil || request.IsAnonymous {
		return t.roundTrip(ctx, route, request, key, "")
	}

	token, failed := t.token(ctx, route, "")
	if failed != nil {
		return nil, failed
	}
	head, failed := t.roundTrip(ctx, route, request, key, token)
	if failed == nil || !errors.Is(failed.err, ErrUnauthenticated) || !t.credentials.isRenewable() {
		return head, failed
	}

	// A waiting write can be rejected after part of it was applied.
	isUnknown := failed.err.Effect() == EffectUnknown
	if next, loginFailed := t.token(ctx, route, token); loginFailed != nil {
		failed = loginFailed
	} else if next != token {
		head, failed = t.roundTrip(ctx, route, request, key, next)
	}
	if failed != nil && isUnknown && !failed.isVerdict() {
		failed.err.setUnknown(true)
	}
	return head, failed
}

// roundTrip uses the http.Transport directly, so no redirect is followed.
func (t *transport) roundTrip(
	ctx context.Context, route *route, request *wire.Request, key, token string,
) (*http.Response, *failure) {
	pool, err := route.pool()
	var own *connection
	if err == nil && t.routes.balancer.needsProof() {
		own, err = t.connectionFor(ctx, request.Wait > 0 || request.IsStream)
		pool = own.pool
	}
	if err != nil {
		return nil, &failure{err: &TLSError{newBase(ErrTLS, err, "the TLS settings cannot be loaded")}}
	}

	var connected atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: func(string) { connected.Store(false) },
		GotConn: func(httptrace.GotConnInfo) {
			connected.Store(true)
			if request.Wait > 0 {
				// A healthy node may not respond to this request for a long time.
				t.routes.contact.isSettled.Store(true)
			}
		},
	})

	target := route.base + request.Path
	if request.Query != "" {
		target += "?" + request.Query
	}
	outgoing, err := http.NewRequestWithContext(ctx, request.Method, target, bytes.NewReader(request.Body))
	if err != nil {
		return nil, &failure{err: invalid("%v cannot be sent: %v", request, err)}
	}
	t.setHeaders(outgoing, request, key, token)
	expected, _ := t.routes.affinity.current()
	if expected.header != "" {
		outgoing.Header[clusterHeader] = []string{expected.header}
	}

	t.routes.contact.expect(t.log, t.routes.endpoints)
	started, responses := time.Now(), route.abandoned.responses.Load()
	head, err := pool.RoundTrip(outgoing)
	// A request that has been waiting was accepted, whatever ends it.
	if request.Wait > 0 && connected.Load() && time.Since(started) > time.Second {
		t.rotation.noteAccepted()
	}
	if err != nil {
		if ctx.Err() != nil && context.Cause(ctx) != errSwitched {
			route.abandoned.add(started.Add(request.Wait), responses)
		}
		return nil, connectionFailure(ctx, route, request, err, connected.Load())
	}

	t.noteResponse(route, request, head.StatusCode)
	if failed := t.routes.affinity.check(route, request, expected, head); failed != nil {
		head.Body.Close()
		return nil, failed
	}
	if own != nil {
		head.Body = notifyingBody{head.Body, sync.OnceFunc(func() { t.routes.keep(own, head) })}
	}
	if head.StatusCode/100 == 2 || head.StatusCode == http.StatusNotModified {
		return head, nil
	}

	defer head.Body.Close()
	body, err := io.ReadAll(io.LimitReader(head.Body, 16<<20))
	if err != nil {
		return nil, connectionFailure(ctx, route, request, err, true)
	}
	t.noteReport(head.Header)
	failed := responseFailure(route, request, head, body)
	if token == "" && isRejection(failed.err) && t.routes.tls.hasReplaced(route.certificate.Load()) {
		// Open connections keep the certificate with which they started.
		t.routes.reconnect(route)
		failed.isRetryable = true
	}
	return nil, failed
}

func (t *transport) noteResponse(route *route, request *wire.Request, status int) {
	route.abandoned.noteResponse()
	route.liveness.noteHeard()
	if status < http.StatusBadGateway || status > http.StatusGatewayTimeout {
		t.routes.contact.isSettled.Store(true)
	}
	if !request.IsAnonymous && (status < http.StatusBadRequest || status == http.StatusNotFound) {
		t.rotation.noteAccepted()
	}
}

func (t *transport) setHeaders(outgoing *http.Request, request *wire.Request, key, token string) {
	header := outgoing.Header
	header["User-Agent"] = []string{"coracle-go/" + Version}
	header["Coracle-Values"] = []string{"base64"}
	for _, field := range request.Header {
		header.Add(field[0], field[1])
	}
	if key != "" {
		// net/http silently resends a request whose header map has the entry "Idempotency-Key". If that second attempt
		// could not connect, a write that was applied would be reported as never sent. The lower-case name means the
		// same to the server, and leaves every retry of a write to this package.
		header["idempotency-key"] = []string{key}
	}
	if token != "" {
		header["Authorization"] = []string{"Bearer " + token}
	}
	t.setContextHeaders(outgoing.Context(), request, header)
}

// setContextHeaders sets the headers that depend on the caller's context.
func (t *transport) setContextHeaders(ctx context.Context, request *wire.Request, header http.Header) {
	// Like the server, ignore a malformed traceparent: tracing must not break a call.
	if parent, _ := ctx.Value(traceparentKey{}).(string); parent != "" && wire.IsPrintable(parent) {
		header["Traceparent"] = []string{parent}
	}
	if t.injectHeaders != nil {
		// Renewals and releases run outside the caller's trace, on goroutines where a panic would end the process.
		defer func() {
			if value := recover(); value != nil {
				t.log.Error("coracle: InjectHeaders panicked", "request", request.String(), "panic", value)
			}
		}()
		t.injectHeaders(ctx, header)
	}
}
