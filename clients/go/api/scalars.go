package api

import (
	"fmt"
	"io"
	"log/slog"
	"time"

	"coracle.invalid/client/internal/wire"
)

// Duration is a [time.Duration] that is sent as whole milliseconds, rounded up.
type Duration time.Duration

// String formats the duration as [time.Duration] does.
func (d Duration) String() string { return time.Duration(d).String() }

// MarshalText implements [encoding.TextMarshaler].
func (d Duration) MarshalText() ([]byte, error) {
	return []byte(wire.Format(time.Duration(d))), nil
}

// UnmarshalText implements [encoding.TextUnmarshaler].
func (d *Duration) UnmarshalText(text []byte) error {
	parsed, err := time.ParseDuration(string(text))
	*d = Duration(parsed)
	return err
}

// Secret is a token or password. Packages fmt and log/slog print it as [redacted]. Convert it to a string to read it.
type Secret string

const redacted = "[redacted]"

// Format implements [fmt.Formatter].
func (Secret) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, redacted) }

// LogValue implements [slog.LogValuer].
func (Secret) LogValue() slog.Value { return slog.StringValue(redacted) }
