package coracle

import (
	"maps"
	"slices"
	"strings"

	"coracle.invalid/client/internal/wire"
)

// Message is one item of a batch, with the options that a single message would take.
type Message struct {
	Value   Value
	Options []Option
}

// setMessage makes request send one message. It reports whether that took a batch of one.
func setMessage(request *wire.Request, value Value, s *settings) (isBatch bool) {
	s.applyFences(request)
	if !fitsInHTTPHeaders(s.headers) {
		fields := s.fields(value)
		// These apply to the request, not to its item.
		for _, name := range []string{"expect_last_seq", "session", "generation", "replace"} {
			if value, ok := fields[name]; ok {
				request.Param(name, value)
				delete(fields, name)
			}
		}

		if s.wait != nil {
			request.Fail("a message with Wait needs headers with lower-case names and printable ASCII values")
		}
		request.Param("batch", true).JSON(map[string]any{"items": []any{fields}})
		return true
	}

	for _, name := range slices.Sorted(maps.Keys(s.headers)) {
		request.AddHeader("Coracle-Meta-"+name, s.headers[name])
	}
	s.applyParams(request)
	s.applyDurations(request)
	request.Raw(value.Bytes, value.ContentType)
	return false
}

// fitsInHTTPHeaders reports whether message headers would arrive unchanged as Coracle-Meta-* headers. HTTP folds case
// and trims spaces, and some proxies drop names with an underscore.
func fitsInHTTPHeaders(headers map[string]string) bool {
	const maxHeaders = 32
	for name, value := range headers {
		if name == "" || strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789-") != "" ||
			value == "" || value != strings.TrimSpace(value) || !wire.IsPrintable(value) {
			return false
		}
	}
	return len(headers) <= maxHeaders
}

// plainItem is a batch item without options. It has the same encoding as the map of its fields, at a lower cost.
type plainItem struct {
	ContentType string `json:"content_type,omitzero"`
	Base64      []byte `json:"value_base64"`
}

// setBatch makes request send several messages, each with the accepted options.
func setBatch(request *wire.Request, messages []Message, accepted string) *wire.Request {
	items := make([]any, len(messages))
	for i, message := range messages {
		if value := message.Value; len(message.Options) == 0 && value.Bytes != nil {
			items[i] = plainItem{ContentType: value.ContentType, Base64: value.Bytes}
		} else {
			items[i] = parseOptions(request, message.Options, accepted).fields(value)
		}
	}
	return request.Param("batch", true).JSON(map[string]any{"items": items})
}
