package coracle

import (
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"reflect"
	"testing"
)

func TestTheFastPathAgreesWithUnmarshalJSON(t *testing.T) {
	for document, isFast := range map[string]bool{
		`{"items":[{"id":"4-0","value_base64":"AP8=","content_type":"a/b","headers":{"a":"\u00e9"},"deliveries":2,` +
			`"until":"2026-01-01T00:00:00.978Z","valid_for":"29.9s"}],"acks":[{"receipt":"a","ok":true}],"session":"s"}`: true,
		`{"items":[{"topic":"t","seq":1,"key":"k","value_base64":"","unknown":[null]}],"gap":{"from":1,"to":2}}`: true,
		`{"items":[{"role":"batch","size":1,"items":[{"value_base64":"YQ=="}]}]}`:                                true,
		`{"items":[{"value":{"a": 1.0},"content_type":"application/json"}]}`:                                     false,
		`{"items":[{"value":null,"content_type":"application/json"}]}`:                                           false,
	} {
		compareBatches[Job](t, []byte(document), isFast)
		compareBatches[Delivery](t, []byte(document), isFast)
	}
}

func compareBatches[M any](t *testing.T, document []byte, isFast bool) {
	if err := jsonv2.Unmarshal(document, new(batch[M]), fastMessages); (err == nil) != isFast {
		t.Errorf("%s: the fast path returns %v", document, err)
	}

	want := new(batch[M])
	if err := json.Unmarshal(document, want); err != nil {
		t.Fatal(err)
	}
	if got, err := decodeBatch[M](&response{body: document}, nil); !reflect.DeepEqual(got, want) {
		t.Errorf("%s: got %+v, %v, want %+v", document, got, err, want)
	}
}

func TestATopicFrameTakesTheFastPath(t *testing.T) {
	parsed, ok := readTopicFrame([]byte(`{"type":"change","after":1,"events":[{"seq":1,"value_base64":"YWJj"}]}` + "\n"))
	if !ok || *parsed.After != 1 || parsed.messages[0].Value.String() != "abc" {
		t.Errorf("got %+v, %v", parsed, ok)
	}
}
