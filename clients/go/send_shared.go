package coracle

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"time"

	"coracle.invalid/client/internal/wire"
)

// traceHeaders are the headers of InjectHeaders that mean the same inside a shared request. Any other may be meant for
// a proxy, or carry credentials.
var traceHeaders = []string{"traceparent", "tracestate", "baggage"}

// sharedResults is the response to a shared request. Each result is the response to one single request.
type sharedResults struct {
	Results []struct {
		Status     int             `json:"status"`
		RetryAfter int64           `json:"retry_after"`
		Body       json.RawMessage `json:"body"`
	} `json:"results"`
}

// encodeSend returns a single request as part of a shared one, or nil if it has to travel alone.
func (t *transport) encodeSend(ctx context.Context, request *wire.Request, key string) []byte {
	headers := map[string]string{"idempotency-key": key}
	for _, field := range request.Header {
		name := strings.ToLower(field[0])
		if _, isRepeated := headers[name]; isRepeated {
			return nil
		}
		headers[name] = strings.TrimSpace(field[1])
	}

	traced := http.Header{}
	t.setContextHeaders(ctx, request, traced)
	for name, values := range traced {
		name = strings.ToLower(name)
		if !slices.Contains(traceHeaders, name) {
			return nil
		}
		headers[name] = strings.Join(values, ",")
	}

	// Strings and bytes can always be encoded.
	encoded, _ := json.Marshal(struct {
		Query   string            `json:"query,omitempty"`
		Headers map[string]string `json:"headers"`
		Body    []byte            `json:"base64"`
	}{request.Query, headers, append([]byte{}, request.Body...)})
	return encoded
}

// sendShared makes one attempt for several sends, in no caller's context, and sets the outcome of each.
func (o object) sendShared(sends []*waitingSend) {
	parts := make([][]byte, len(sends))
	for i, send := range sends {
		parts[i] = send.encoded
	}
	body := slices.Concat([]byte(`{"sends":[`), bytes.Join(parts, []byte(",")), []byte("]}"))
	request := o.request("POST", "/combined").Raw(body, "application/json")

	t := o.client.transport
	route := t.routes.current()
	shared, failed := t.exchange(o.client.open, route, request, "", min(attemptTimeout, t.timeout), time.Time{})
	if failed == nil {
		failed = distribute(route, shared, sends)
	}
	if failed != nil {
		o.failShared(failed, sends)
	}

	leavesNode := func(send *waitingSend) bool { return send.failed != nil && send.failed.leavesNode }
	if slices.ContainsFunc(sends, leavesNode) {
		t.routes.failOver(route)
	}
}

// distribute gives each send its result. It fails if the response does not have one for each.
func distribute(route *route, shared *response, sends []*waitingSend) *failure {
	var decoded sharedResults
	if err := shared.decode(&decoded); err != nil || len(decoded.Results) != len(sends) {
		err := &ProtocolError{newBase(ErrProtocol, err, "the response to %v lacks a result for each message", shared.request)}
		err.setUnknown(true)
		return &failure{err: err}
	}

	for i, result := range decoded.Results {
		send := sends[i]
		switch {
		case result.Status/100 == 2:
			send.response = &response{send.request, result.Status, shared.header, result.Body, shared.sent}
		case result.Status != http.StatusUnauthorized:
			// After a 401, the attempt alone refreshes the credentials.
			head := &http.Response{StatusCode: result.Status, Header: http.Header{}}
			head.Header.Set("Retry-After", wire.Format(result.RetryAfter))
			send.failed = responseFailure(route, send.request, head, result.Body)
		}
	}
	return nil
}

// failShared leaves each send to its own retry loop. No failure of the request as a whole is final for a message.
func (o object) failShared(failed *failure, sends []*waitingSend) {
	if !failed.isRetryable && failed.err.Effect() == EffectNone {
		if isAny(failed.err, ErrProtocol) {
			o.client.combiner.pause()
		}
		return
	}

	for _, send := range sends {
		own := *failed
		own.err = copyError(failed.err)
		own.isRetryable = true
		own.needsOwnRequest = !failed.isRetryable
		send.failed = &own
	}
}
