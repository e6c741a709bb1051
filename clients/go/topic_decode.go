package coracle

import (
	"encoding/json"

	"coracle.invalid/client/api"
)

// These types have no UnmarshalJSON method, for which encoding/json would scan each message twice more.
type (
	plainTopicDelivery api.TopicDelivery
	plainTopicMessage  api.TopicMessage
)

// base64Delivery is a delivery whose value has the form that the client requests.
type base64Delivery struct {
	plainTopicDelivery
	Base64      []byte `json:"value_base64"`
	ContentType string `json:"content_type"`
}

// base64TopicMessage is a message whose value has the form that the client requests.
type base64TopicMessage struct {
	plainTopicMessage
	Base64      []byte `json:"value_base64"`
	ContentType string `json:"content_type"`
}

// decodeDeliveries has the same result as decoded[batch[Delivery]], and is faster for the usual response to a receive.
func decodeDeliveries(response *response, err error) (*batch[Delivery], error) {
	received, err := decoded[batch[base64Delivery]](response, err)
	if err != nil {
		return nil, err
	}

	deliveries := make([]*Delivery, len(received.Items))
	for i, item := range received.Items {
		if item == nil || item.Base64 == nil {
			// Older servers inline values.
			return decoded[batch[Delivery]](response, nil)
		}
		item.Value = Value{Bytes: item.Base64, ContentType: item.ContentType}
		deliveries[i] = &Delivery{TopicDelivery: api.TopicDelivery(item.plainTopicDelivery)}
	}
	return &batch[Delivery]{Items: deliveries, Acks: received.Acks, Gap: received.Gap, Session: received.Session}, nil
}

// decodeTopicMessages has the same result as json.Unmarshal, and is faster for the usual events of a frame.
func decodeTopicMessages(events []byte) ([]api.TopicMessage, error) {
	var items []base64TopicMessage
	if err := json.Unmarshal(events, &items); err != nil || items == nil {
		return nil, err
	}

	messages := make([]api.TopicMessage, len(items))
	for i, item := range items {
		if item.Base64 == nil {
			// Older servers inline values.
			var inlined []api.TopicMessage
			err := json.Unmarshal(events, &inlined)
			return inlined, err
		}
		item.Value = Value{Bytes: item.Base64, ContentType: item.ContentType}
		messages[i] = api.TopicMessage(item.plainTopicMessage)
	}
	return messages, nil
}
