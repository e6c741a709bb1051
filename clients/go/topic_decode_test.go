package coracle

import (
	"encoding/json"
	"reflect"
	"testing"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/wire"
)

var topicItems = []string{
	``,
	`{"topic":"t","seq":2,"key":"k","receipt":"r","valid_for":"30s","headers":{"a":"b"},"value_base64":"AP8=","content_type":"a/b"}`,
	`{"value_base64":""}`,
	`{"value_base64":"AP8=","value":"ignored"}`,
	`{"value_base64":"AP8="},{"value":"text"},{"value":{"a":1},"exact_base64":"e30="}`,
	`{"value_base64":"?"}`,
	`null`,
}

func TestDecodeDeliveriesAgreesWithTheGeneratedDecoder(t *testing.T) {
	for _, items := range topicItems {
		body := `{"items":[` + items + `],"acks":[{"receipt":"a","ok":true}],"gap":{"from":1,"to":2},"session":"s"}`
		received := &response{request: wire.New("POST", "/"), body: []byte(body)}

		got, err := decodeDeliveries(received, nil)
		want, wantErr := decoded[batch[Delivery]](received, nil)
		if !reflect.DeepEqual(got, want) || (err != nil) != (wantErr != nil) {
			t.Errorf("%s: got %+v, %v, want %+v, %v", items, got, err, want, wantErr)
		}
	}
}

func TestDecodeTopicMessagesAgreesWithTheGeneratedDecoder(t *testing.T) {
	for _, items := range topicItems {
		events := []byte(`[` + items + `]`)

		got, err := decodeTopicMessages(events)
		var want []api.TopicMessage
		wantErr := json.Unmarshal(events, &want)
		if (err != nil) != (wantErr != nil) || err == nil && !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, %v, want %+v, %v", items, got, err, want, wantErr)
		}
	}
}
