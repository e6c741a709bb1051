// Package wire builds API requests. It keeps user text from changing a request's meaning.
package wire

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"
)

// Sender sends a request with retries, and decodes the response into result unless it has no body.
type Sender func(ctx context.Context, request *Request, result any) error

// Request describes one API call. Its methods modify and return it. The first mistake is kept in Err, and a request
// with an Err is never sent.
type Request struct {
	Method string
	Path   string // percent-encoded
	Query  string // percent-encoded, without "?"
	Header [][2]string
	Body   []byte
	// Wait is how long the server may take on purpose. It is added to the timeouts.
	Wait time.Duration
	// IsStream means that the response has frames. A proxy can hold them back, which makes it a wait.
	IsStream bool
	// IsKeyed gives all attempts of the call one Idempotency-Key.
	IsKeyed bool
	// OwnKey is the caller's Idempotency-Key. If it is empty, one is generated.
	OwnKey string
	// IsRawRead means that the response's body is a stored value, and its headers have the key's metadata.
	IsRawRead bool
	// IsAnonymous omits the credentials.
	IsAnonymous bool
	Err         error
}

// New returns a request without an idempotency key. Each {placeholder} in the path takes the next name.
func New(method, path string, names ...string) *Request {
	r := &Request{Method: method}
	for _, name := range names {
		before, rest, _ := strings.Cut(path, "{")
		_, path, _ = strings.Cut(rest, "}")
		if name == "" || name == "." || name == ".." {
			r.Fail("%q is not a valid name: it cannot be written as a segment of a URL", name)
		}
		r.Path += before + Escape(name)
	}
	r.Path += path
	return r
}

// Keyed returns a request for a change that must be applied at most once.
func Keyed(method, path string, names ...string) *Request {
	r := New(method, path, names...)
	r.IsKeyed = true
	return r
}

// Clone returns a copy that can be modified independently.
func (r *Request) Clone() *Request {
	clone := *r
	clone.Header = slices.Clip(r.Header)
	return &clone
}

// Fail records a mistake by the caller.
func (r *Request) Fail(format string, arguments ...any) *Request {
	if r.Err == nil {
		r.Err = fmt.Errorf(format, arguments...)
	}
	return r
}

// Anonymous marks a request that needs no credentials.
func (r *Request) Anonymous() *Request {
	r.IsAnonymous = true
	return r
}

// Param adds a query parameter.
func (r *Request) Param(name string, value any) *Request {
	if r.Query != "" {
		r.Query += "&"
	}
	text := Format(value)
	r.Query += Escape(name) + "=" + Escape(text)
	if name == "wait" {
		r.Wait, _ = time.ParseDuration(text)
	}
	return r
}

// Repeated adds a query parameter once for each value.
func (r *Request) Repeated(name string, values []string) *Request {
	pairs := make([]string, 0, 1+len(values))
	if r.Query != "" {
		pairs = append(pairs, r.Query)
	}

	prefix := Escape(name) + "="
	for _, value := range values {
		pairs = append(pairs, prefix+Escape(value))
	}
	r.Query = strings.Join(pairs, "&")
	return r
}

// WithWait returns a copy whose wait parameter is replaced.
func (r *Request) WithWait(wait time.Duration) *Request {
	return r.without("wait").Param("wait", wait)
}

// WithCursor returns a copy that reads the page at cursor. It has no revision, because a cursor includes one.
func (r *Request) WithCursor(cursor string) *Request {
	return r.without("revision").Param("cursor", cursor)
}

func (r *Request) without(name string) *Request {
	clone := r.Clone()
	others := slices.DeleteFunc(strings.Split(r.Query, "&"), func(p string) bool { return strings.HasPrefix(p, name+"=") })
	clone.Query = strings.Join(others, "&")
	return clone
}

// Params adds the fields of a generated parameter struct, except for optional ones that are not set.
func (r *Request) Params(pointer any) *Request {
	params := reflect.ValueOf(pointer).Elem()
	if !params.IsValid() {
		return r
	}

	for i := range params.NumField() {
		name, required := strings.CutSuffix(params.Type().Field(i).Tag.Get("query"), ",required")
		if params.Field(i).IsZero() && !required {
			continue
		}

		switch value := reflect.Indirect(params.Field(i)).Interface().(type) {
		case []string:
			for _, item := range value {
				r.Param(name, item)
			}
		case map[string]string:
			for _, key := range slices.Sorted(maps.Keys(value)) {
				r.Param(name+"."+key, value[key])
			}
		default:
			r.Param(name, value)
		}
	}
	return r
}

// AddHeader adds a header field.
func (r *Request) AddHeader(name, value string) *Request {
	if !IsPrintable(value) {
		return r.Fail("the header %s cannot be %q: use printable ASCII", name, value)
	}
	r.Header = append(r.Header, [2]string{name, value})
	return r
}

// Raw sets the body. An empty content type is not sent.
func (r *Request) Raw(body []byte, contentType string) *Request {
	r.Body = body
	if contentType == "" {
		return r
	}
	return r.AddHeader("Content-Type", contentType)
}

// JSON sets the body to the encoding of value. A nil pointer sends no body.
func (r *Request) JSON(value any) *Request {
	if text, found := invalidText(reflect.ValueOf(value)); found {
		return r.Fail("%s is not valid UTF-8, which a JSON request requires", text)
	}
	body, err := json.Marshal(value)
	if err != nil {
		return r.Fail("the request cannot be encoded: %w", err)
	}
	if string(body) == "null" {
		return r
	}
	return r.Raw(body, "application/json")
}

// IsRead reports whether the request cannot change anything.
func (r *Request) IsRead() bool { return r.Method == "GET" }

// String names the request for error messages.
func (r *Request) String() string { return r.Method + " " + r.Path }
