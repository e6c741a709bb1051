package coraclewatermill

import (
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/ThreeDotsLabs/watermill/message"

	"coracle.invalid/client/api"
)

// A topic's header names are lower-case letters, digits and dashes, and its values are text without control characters.
// Metadata that fits is stored as it is, for readers in other languages. The rest is form-encoded in metadataHeader.
const (
	uuidHeader     = "watermill-uuid"
	metadataHeader = "watermill-metadata"
)

// encodeHeaders returns the headers that carry a message's UUID and metadata.
func encodeHeaders(msg *message.Message) map[string]string {
	headers := map[string]string{uuidHeader: escape(msg.UUID)}
	var packed []string
	for _, name := range slices.Sorted(maps.Keys(msg.Metadata)) {
		if value := msg.Metadata[name]; fitsInHeader(name, value) {
			headers[name] = value
		} else {
			packed = append(packed, escape(name)+"="+escape(value))
		}
	}
	if len(packed) > 0 {
		headers[metadataHeader] = strings.Join(packed, "&")
	}
	return headers
}

func fitsInHeader(name, value string) bool {
	return name != "" && name != uuidHeader && name != metadataHeader &&
		strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789-") == "" &&
		utf8.ValidString(value) && !strings.ContainsFunc(value, unicode.IsControl)
}

// escape is the inverse of [url.QueryUnescape]. Unlike [url.QueryEscape], it leaves non-ASCII text alone, which would
// otherwise take three times its size from the limit on headers.
func escape(text string) string {
	var escaped strings.Builder
	for text != "" {
		r, size := utf8.DecodeRuneInString(text)
		if r == utf8.RuneError || unicode.IsControl(r) || strings.ContainsRune("%&+;=", r) {
			escaped.WriteString(url.QueryEscape(text[:size]))
		} else {
			escaped.WriteRune(r)
		}
		text = text[size:]
	}
	return escaped.String()
}

// decodeMessage accepts the messages of any publisher. A header of this package that is malformed becomes metadata, and
// a message without a UUID gets one that is the same for each delivery.
func decodeMessage(delivery *api.TopicDelivery) *message.Message {
	msg := message.NewMessage(fmt.Sprintf("%s:%d", delivery.Topic, delivery.Seq), delivery.Value.Bytes)
	maps.Copy(msg.Metadata, delivery.Headers)
	if escaped, exists := delivery.Headers[uuidHeader]; exists {
		if uuid, err := url.QueryUnescape(escaped); err == nil {
			msg.UUID = uuid
			delete(msg.Metadata, uuidHeader)
		}
	}
	if packed, err := url.ParseQuery(delivery.Headers[metadataHeader]); err == nil {
		delete(msg.Metadata, metadataHeader)
		for name := range packed {
			msg.Metadata.Set(name, packed.Get(name))
		}
	}
	return msg
}
