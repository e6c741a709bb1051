package coraclewatermill

import (
	"maps"
	"sort"
	"unicode/utf8"

	"github.com/ThreeDotsLabs/watermill/message"
)

const (
	// reasonKey is middleware.ReasonForPoisonedKey. Importing it would link that package's dependencies.
	reasonKey       = "reason_poisoned"
	truncatedMarker = " [truncated]"
	// These are the server's limits for a message's headers, and for its headers and payload together.
	maxHeaderBytes  = 4 << 10
	maxMessageBytes = 1 << 20
)

// fittedHeaders is encodeHeaders, but shortens the error text of the PoisonQueue middleware until the message fits. That
// text can be a stack trace, and a message that the poison queue rejects is redelivered forever. msg is not changed.
func fittedHeaders(msg *message.Message) map[string]string {
	headers, reason := encodeHeaders(msg), msg.Metadata[reasonKey]
	room := min(maxHeaderBytes, maxMessageBytes-len(msg.Payload))
	if reason == "" || headerBytes(headers) <= room {
		return headers
	}

	shortened := &message.Message{UUID: msg.UUID, Metadata: maps.Clone(msg.Metadata)}
	cutAt := func(end int) map[string]string {
		for end > 0 && !utf8.RuneStart(reason[end]) {
			end--
		}
		shortened.Metadata[reasonKey] = reason[:end] + truncatedMarker
		return encodeHeaders(shortened)
	}

	tooLong := sort.Search(min(len(reason), room), func(end int) bool { return headerBytes(cutAt(end)) > room })
	if tooLong <= 0 {
		// The server's error names the limit.
		return headers
	}
	return cutAt(tooLong - 1)
}

func headerBytes(headers map[string]string) (size int) {
	for name, value := range headers {
		size += len(name) + len(value)
	}
	return size
}
