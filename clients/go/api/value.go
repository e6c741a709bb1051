package api

import (
	"encoding/json"
	"strings"
	"unicode/utf8"
)

// Value is the content of a key, message, leader or group member: exact bytes with a content type.
// In a response, the zero Value means that there is none.
type Value struct {
	Bytes []byte
	// ContentType is a media type. If it is empty, the server stores valid UTF-8 as text and anything else as binary.
	ContentType string
}

// String returns the bytes as a string.
func (v Value) String() string { return string(v.Bytes) }

// IsZero reports whether the value is absent. An empty stored value is not absent.
func (v Value) IsZero() bool { return v.Bytes == nil && v.ContentType == "" }

// DecodeJSON parses the bytes as JSON into target, as [json.Unmarshal] does.
func (v Value) DecodeJSON(target any) error { return json.Unmarshal(v.Bytes, target) }

// valueFields are the JSON fields that together make up a Value.
type valueFields struct {
	Inline      json.RawMessage `json:"value,omitzero"`
	Base64      []byte          `json:"value_base64,omitzero"`
	Exact       []byte          `json:"exact_base64,omitzero"`
	ContentType string          `json:"content_type,omitzero"`
}

func (f *valueFields) decode() Value {
	switch {
	case f.Base64 != nil:
		return Value{f.Base64, f.ContentType}
	case f.Exact != nil:
		return Value{f.Exact, f.ContentType}
	case f.Inline == nil:
		return Value{}
	}

	// Events inline the state of objects, and a response to a request without Coracle-Values inlines stored values.
	// Inline JSON is never parsed, because its raw text is the stored bytes.
	var text string
	if !isJSON(f.ContentType) && json.Unmarshal(f.Inline, &text) == nil {
		return Value{[]byte(text), f.ContentType}
	}
	if f.ContentType == "" {
		return Value{f.Inline, "application/json"}
	}
	return Value{f.Inline, f.ContentType}
}

func (f *valueFields) encode(value Value) {
	if !value.IsZero() {
		f.Base64, f.ContentType = append([]byte{}, value.Bytes...), value.ContentType
	}
}

func isJSON(contentType string) bool {
	essence, _, _ := strings.Cut(contentType, ";")
	essence = strings.ToLower(strings.TrimSpace(essence))
	return essence == "application/json" || strings.HasSuffix(essence, "+json")
}

// keyFields are the two JSON forms of a key. JSON strings cannot hold bytes that are not UTF-8.
type keyFields struct {
	KeyText   string `json:"key,omitzero"`
	KeyBase64 []byte `json:"key_base64,omitzero"`
}

func (f *keyFields) decode() string    { return f.KeyText + string(f.KeyBase64) }
func (f *keyFields) encode(key string) { f.KeyText, f.KeyBase64 = textOrBytes(key) }

// prefixFields are the two JSON forms of a key prefix.
type prefixFields struct {
	PrefixText   string `json:"prefix,omitzero"`
	PrefixBase64 []byte `json:"prefix_base64,omitzero"`
}

func (f *prefixFields) decode() string       { return f.PrefixText + string(f.PrefixBase64) }
func (f *prefixFields) encode(prefix string) { f.PrefixText, f.PrefixBase64 = textOrBytes(prefix) }

func textOrBytes(s string) (string, []byte) {
	if utf8.ValidString(s) {
		return s, nil
	}
	return "", []byte(s)
}
