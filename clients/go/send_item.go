package coracle

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"unicode/utf8"
)

// maxCombinedValue is the size above which a value gains nothing from a batch, which has it in base64.
const maxCombinedValue = 32 << 10

// itemParams are the parameters that mean the same as fields of a batch item.
var itemParams = []string{"group", "priority", "delay", "dedup_id", "id", "key"}

// canCombine reports whether a batch item has exactly the effect of the valid single call with these arguments.
func (o object) canCombine(ctx context.Context, value Value, s *settings) bool {
	traceparent, _ := ctx.Value(traceparentKey{}).(string)
	switch {
	case traceparent != "", o.client.transport.injectHeaders != nil:
		// A request has the headers of only one context.
		return false
	case len(s.fences) > 0, s.session != nil, s.wait != nil:
		return false
	case s.ttl != nil && o.family == "queues":
		// In a barrier queue, the single call opens a session with this TTL.
		return false
	}
	return len(value.Bytes) <= maxCombinedValue && isStoredAsGiven(value.ContentType) &&
		fitsInHTTPHeaders(s.headers) && areItemParams(s.params)
}

// isStoredAsGiven reports whether the single call neither rejects nor replaces a content type. A batch item has neither rule.
func isStoredAsGiven(contentType string) bool {
	const maxBytes = 255
	essence, _, _ := strings.Cut(contentType, ";")
	kind, subtype, _ := strings.Cut(essence, "/")
	switch {
	case kind == "", subtype == "", strings.ContainsAny(essence, ` ",`):
		return false
	case len(contentType) > maxBytes, strings.HasSuffix(contentType, " "):
		return false
	}
	return !strings.EqualFold(essence, "application/x-www-form-urlencoded") && !strings.EqualFold(essence, "multipart/form-data")
}

func areItemParams(params []option) bool {
	for i, given := range params {
		text, _ := given.value.(string)
		isRepeated := slices.ContainsFunc(params[:i], func(earlier option) bool { return earlier.param == given.param })
		if isRepeated || !utf8.ValidString(text) || !slices.Contains(itemParams, given.param) {
			return false
		}
	}
	return true
}

// encodeItem returns a message as a batch item, which shares no memory with the value.
func encodeItem(value Value, s *settings) ([]byte, error) {
	var fields any = plainItem{ContentType: value.ContentType, Base64: value.Bytes}
	if len(s.params) > 0 || s.headers != nil || s.ttl != nil || value.Bytes == nil {
		fields = s.fields(value)
	}

	item, err := json.Marshal(fields)
	if err != nil {
		return nil, invalid("the message cannot be encoded: %v", err)
	}
	return item, nil
}
