package coracle

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"

	"coracle.invalid/client/api"
)

// fastMessages decodes messages in the same pass as the response or frame that carries them. Their UnmarshalJSON methods
// would scan each value several times.
var fastMessages = json.WithUnmarshalers(json.JoinUnmarshalers(
	json.UnmarshalFromFunc(func(d *jsontext.Decoder, job *Job) error {
		return decodeQueueMessage(d, &job.QueueMessage)
	}),
	json.UnmarshalFromFunc(func(d *jsontext.Decoder, delivery *Delivery) error {
		return decodeTopicMessage(d, (*api.TopicMessage)(&delivery.TopicDelivery))
	}),
	json.UnmarshalFromFunc(decodeQueueMessage),
	json.UnmarshalFromFunc(decodeTopicMessage),
))

var errInlineValue = errors.New("the value is not in base64")

// base64Value is a value in the form that the client requests. Any other form is left to UnmarshalJSON.
type base64Value struct {
	Bytes       []byte         `json:"value_base64"`
	ContentType string         `json:"content_type"`
	Inline      jsontext.Value `json:"value"`
}

func (v base64Value) copyTo(value *api.Value) error {
	if v.Inline != nil {
		return errInlineValue
	}
	if v.Bytes != nil {
		*value = api.Value{Bytes: v.Bytes, ContentType: v.ContentType}
	}
	return nil
}

func decodeQueueMessage(d *jsontext.Decoder, message *api.QueueMessage) error {
	type plain api.QueueMessage
	fields := struct {
		*plain
		base64Value
	}{plain: (*plain)(message)}
	if err := json.UnmarshalDecode(d, &fields); err != nil {
		return err
	}
	return fields.copyTo(&message.Value)
}

func decodeTopicMessage(d *jsontext.Decoder, message *api.TopicMessage) error {
	type plain api.TopicMessage
	fields := struct {
		*plain
		base64Value
	}{plain: (*plain)(message)}
	if err := json.UnmarshalDecode(d, &fields); err != nil {
		return err
	}
	return fields.copyTo(&message.Value)
}

// decodeBatch decodes the response to a receive.
func decodeBatch[M any](response *response, err error) (*batch[M], error) {
	if err != nil {
		return nil, err
	}
	if received := new(batch[M]); json.Unmarshal(response.body, received, fastMessages) == nil {
		return received, nil
	}
	return decoded[batch[M]](response, nil)
}

// readTopicFrame decodes a line of a topic's stream, with its events as messages.
func readTopicFrame(line []byte) (_ *frame, ok bool) {
	var fields struct {
		frame
		Events []api.TopicMessage `json:"events"`
	}
	err := json.Unmarshal(line, &fields, fastMessages)
	fields.messages = fields.Events
	return &fields.frame, err == nil
}
