package coracle

import (
	"encoding/json"
	"reflect"
	"slices"
	"testing"

	"coracle.invalid/client/internal/fastjson"
)

// usualDocuments have every field of the fast path.
var usualDocuments = []string{
	`{"items":[{"id":"4-0","receipt":"r1:4-0.5","value_base64":"AP8=","content_type":"a/b","headers":{"a":"é","b":""},` +
		`"deliveries":2,"group":"g","priority":3,"dedup_id":"d","topic":"t","seq":10,"sent":"2026-01-01T00:00:00.978Z",` +
		`"since":"2026-01-02T00:00:00Z","until":"2026-01-03T00:00:00Z","expires":"2026-01-04T00:00:00Z","valid_for":"29.9s"},` +
		`{"value_base64":""}],"acks":[{"receipt":"a","ok":true},{"receipt":"b","ok":false}],"revision":5}`,
	`{"items":[{"topic":"t","seq":1,"revision":999999999999999999,"key":"k","value_base64":"YQ==","content_type":"a/b",` +
		`"headers":{},"receipt":"r","deliveries":4,"time":"2026-01-01T00:00:00Z","until":"2026-01-02T00:00:00Z",` +
		`"expires":"2026-01-03T00:00:00Z","valid_for":"1m"}],"session":"s","valid_for":"15s"}`,
	`{"type":"change","revision":3,"after":0,"events":[{"topic":"t","seq":1,"value_base64":"YWJj"}]}` + "\n",
	`{"items":[]}`,
}

func FuzzFastPathAgreesWithEncodingJSON(f *testing.F) {
	for _, document := range slices.Concat(usualDocuments, []string{
		`{"items":[{"id":"1","value_base64":""}],"items":[{"value_base64":""}]}`,
		`{"items":[{"headers":{"a":"1"},"headers":{"b":"2"},"value_base64":""}]}`,
		`{"items":[{"value_base64":"AP8=","value_base64":""}]}`,
		`{"items":[{"content_type":"a/b"}]}`,
		`{"items":[{"value":{"a":1},"exact_base64":"e30="},null]}`,
		`{"items":[],"gap":{"from":1,"to":2}}`,
		`{"Session":"\u00e9\""}`,
	}) {
		f.Add([]byte(document))
	}
	f.Fuzz(func(t *testing.T, document []byte) { compareDecoders(t, document) })
}

func TestFastPathAgreesWithEncodingJSONAfterAnyEditOfOneByte(t *testing.T) {
	for _, text := range usualDocuments {
		document := []byte(text)
		if !compareDecoders(t, document) {
			t.Errorf("the fast path rejects %s", document)
		}

		for i := range document {
			compareDecoders(t, document[:i])
			compareDecoders(t, slices.Concat(document[:i], document[i+1:]))
			for character := range 256 {
				compareDecoders(t, slices.Concat(document[:i], []byte{byte(character)}, document[i:]))
				compareDecoders(t, slices.Concat(document[:i], []byte{byte(character)}, document[i+1:]))
			}
		}
	}
}

// compareDecoders reports whether any decoder of the fast path accepts the document.
func compareDecoders(t *testing.T, document []byte) bool {
	isQueue := compareBatches(t, document, readJob)
	isSubscription := compareBatches(t, document, readDelivery)
	isFrame := compareFrames(t, document)
	return isQueue || isSubscription || isFrame
}

func compareBatches[M any](t *testing.T, document []byte, readMessage func(*fastjson.Decoder) *M) bool {
	got, ok := readBatch(document, readMessage)
	if !ok {
		return false
	}

	want := &batch[M]{}
	if err := json.Unmarshal(document, want); err != nil || !reflect.DeepEqual(got, want) {
		t.Fatalf("%q: got %+v, want %+v, %v", document, got, want, err)
	}
	return true
}

func compareFrames(t *testing.T, document []byte) bool {
	got, ok := readTopicFrame(document)
	if !ok {
		return false
	}

	want, err := parseFrame(document)
	if err == nil && want.Events != nil {
		err = json.Unmarshal(want.Events, &want.messages)
		want.Events = nil
	}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Fatalf("%q: got %+v, want %+v, %v", document, got, want, err)
	}
	return true
}
