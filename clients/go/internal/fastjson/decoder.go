// Package fastjson decodes the subset of JSON in which a node usually sends messages, in one pass and without reflection.
//
// The subset has no whitespace between tokens, escapes, nulls, fractions or negative numbers. A Decoder fails on any other
// input, valid or not, and its caller then uses encoding/json.
package fastjson

import (
	"bytes"
	"encoding/base64"
	"iter"
	"time"
	"unicode/utf8"
)

// maxDigits is the length up to which every number fits into an int64.
const maxDigits = 18

// Decoder reads one document. Its results are meaningless unless Succeeded returns true at the end.
type Decoder struct {
	rest      []byte
	hasFailed bool
}

// NewDecoder returns a Decoder whose values share no memory with the document.
func NewDecoder(document []byte) *Decoder {
	return &Decoder{rest: bytes.TrimSuffix(document, []byte("\n"))}
}

// Succeeded reports whether the whole document was read.
func (d *Decoder) Succeeded() bool { return !d.hasFailed && len(d.rest) == 0 }

// Fail ends the decoding, and all loops over the document.
func (d *Decoder) Fail() {
	d.hasFailed = true
	d.rest = nil
}

// Require fails unless the condition holds.
func (d *Decoder) Require(condition bool) {
	if !condition {
		d.Fail()
	}
}

// Fields yields the names in an object. The loop's body must read each value, or fail.
func (d *Decoder) Fields() iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for more := d.begin("{", "}"); more; more = d.next("}") {
			name := d.text()
			d.Require(d.skip(":"))
			if !yield(name) {
				return
			}
		}
	}
}

// Array reads an array into a slice, which must be nil. So it fails on a repeated field, which encoding/json merges.
func Array[T any](d *Decoder, into *[]T, readElement func(*Decoder) T) {
	d.Require(*into == nil)

	*into = []T{}
	for more := d.begin("[", "]"); more; more = d.next("]") {
		*into = append(*into, readElement(d))
	}
}

// TextMap reads an object of strings into a map, which must be nil as for [Array].
func (d *Decoder) TextMap(into *map[string]string) {
	d.Require(*into == nil)

	*into = map[string]string{}
	for name := range d.Fields() {
		(*into)[string(name)] = d.Text()
	}
}

// Text reads a string.
func (d *Decoder) Text() string { return string(d.text()) }

// Base64 reads a string in standard base64.
func (d *Decoder) Base64() []byte {
	encoded := d.quoted()
	decoded, err := base64.StdEncoding.AppendDecode([]byte{}, encoded)

	// Decoding skips line breaks, which JSON does not allow.
	d.Require(err == nil && base64.StdEncoding.EncodedLen(len(decoded)) == len(encoded))
	return decoded
}

// Time reads a string in the format of RFC 3339.
func (d *Decoder) Time() time.Time {
	var parsed time.Time
	d.Require(parsed.UnmarshalText(d.text()) == nil)
	return parsed
}

// Duration reads a string such as "1.5s".
func (d *Decoder) Duration() time.Duration {
	parsed, err := time.ParseDuration(d.Text())
	d.Require(err == nil)
	return parsed
}

// Bool reads true or false.
func (d *Decoder) Bool() bool {
	isTrue := d.skip("true")
	d.Require(isTrue || d.skip("false"))
	return isTrue
}

// Int reads the digits of a number. Any fraction or exponent fails as the next token.
func (d *Decoder) Int() int64 {
	if d.skip("0") {
		return 0
	}

	var number int64
	length := 0
	for ; length < len(d.rest) && '0' <= d.rest[length] && d.rest[length] <= '9'; length++ {
		number = 10*number + int64(d.rest[length]-'0')
	}
	d.rest = d.rest[length:]

	d.Require(0 < length && length <= maxDigits)
	return number
}

// begin enters an object or array, and reports whether it has an element.
func (d *Decoder) begin(opening, closing string) bool {
	d.Require(d.skip(opening))
	return !d.hasFailed && !d.skip(closing)
}

// next reports whether an object or array has another element, and otherwise leaves it.
func (d *Decoder) next(closing string) bool {
	hasMore := d.skip(",")
	d.Require(hasMore || d.skip(closing))
	return hasMore
}

func (d *Decoder) text() []byte {
	content := d.quoted()
	for _, character := range content {
		d.Require(character >= ' ' && character != '\\')
	}
	d.Require(utf8.Valid(content))
	return content
}

// quoted returns the bytes between two quotes, without checking them.
func (d *Decoder) quoted() []byte {
	d.Require(d.skip(`"`))
	end := bytes.IndexByte(d.rest, '"')
	if end < 0 {
		d.Fail()
		return nil
	}

	content := d.rest[:end]
	d.rest = d.rest[end+1:]
	return content
}

// skip reads a token if it comes next.
func (d *Decoder) skip(token string) bool {
	if len(d.rest) < len(token) || string(d.rest[:len(token)]) != token {
		return false
	}
	d.rest = d.rest[len(token):]
	return true
}
