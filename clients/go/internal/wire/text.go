package wire

import (
	"encoding"
	"fmt"
	"net/url"
	"reflect"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

// Escape percent-encodes every byte except A-Z, a-z, 0-9 and "-._~".
func Escape(text string) string {
	return strings.ReplaceAll(url.QueryEscape(text), "+", "%20")
}

// Format returns the text of a parameter. Durations are rounded up to whole milliseconds, so that a short one does not
// become zero, which often means "unlimited".
func Format(value any) string {
	switch value := value.(type) {
	case string:
		return value
	case float64:
		return strconv.FormatFloat(value, 'f', -1, 64)
	case time.Duration:
		milliseconds := value.Milliseconds()
		if value%time.Millisecond > 0 {
			milliseconds++
		}
		return strconv.FormatInt(milliseconds, 10) + "ms"
	case encoding.TextMarshaler:
		if text, err := value.MarshalText(); err == nil {
			return string(text)
		}
	}
	return fmt.Sprint(value)
}

// IsPrintable reports whether text consists of printable ASCII characters, and is therefore safe in a header.
func IsPrintable(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' })
}

// invalidText finds a string that encoding/json would silently alter, and returns it quoted.
func invalidText(value reflect.Value) (quoted string, found bool) {
	var parts []reflect.Value
	switch value.Kind() {
	case reflect.String:
		if !utf8.ValidString(value.String()) {
			// A secret formats itself as redacted.
			return fmt.Sprintf("%q", value), true
		}
	case reflect.Pointer, reflect.Interface:
		parts = append(parts, value.Elem())
	case reflect.Slice:
		for i := 0; i < value.Len() && value.Type().Elem().Kind() != reflect.Uint8; i++ {
			parts = append(parts, value.Index(i))
		}
	case reflect.Map:
		for key, item := range value.Seq2() {
			parts = append(parts, key, item)
		}
	case reflect.Struct:
		for i := range value.NumField() {
			if field := value.Type().Field(i); field.IsExported() && field.Tag.Get("json") != "-" {
				parts = append(parts, value.Field(i))
			}
		}
	}

	for _, part := range parts {
		if quoted, found = invalidText(part); found {
			break
		}
	}
	return quoted, found
}
