package coracle

import (
	"encoding/json"

	"coracle.invalid/client/api"
)

// Value is exact bytes with a content type.
type Value = api.Value

// Text returns a plain text value.
func Text(text string) Value {
	return Value{Bytes: []byte(text), ContentType: "text/plain; charset=utf-8"}
}

// Bytes returns a binary value.
func Bytes(bytes []byte) Value {
	return Value{Bytes: bytes, ContentType: "application/octet-stream"}
}

// JSON returns the JSON encoding of source as a value. [api.Value.DecodeJSON] reverses it.
func JSON(source any) (Value, error) {
	bytes, err := json.Marshal(source)
	if err != nil {
		return Value{}, &InvalidError{newBase(ErrInvalid, err, "the value cannot be encoded as JSON")}
	}
	return Value{Bytes: bytes, ContentType: "application/json"}, nil
}
