package coracle

import "coracle.invalid/client/api"

// plainQueueMessage has no UnmarshalJSON method, for which encoding/json would scan each message twice more.
type plainQueueMessage api.QueueMessage

// base64Job is a message whose value has the form that the client requests.
type base64Job struct {
	plainQueueMessage
	Base64      []byte `json:"value_base64"`
	ContentType string `json:"content_type"`
}

// decodeJobs has the same result as decoded[batch[Job]], and is faster for the usual response to a receive.
func decodeJobs(response *response, err error) (*batch[Job], error) {
	received, err := decoded[batch[base64Job]](response, err)
	if err != nil {
		return nil, err
	}
	jobs := make([]*Job, len(received.Items))
	for i, item := range received.Items {
		if item == nil || item.Base64 == nil {
			// Older servers inline values, and the batch of a barrier queue has none.
			return decoded[batch[Job]](response, nil)
		}
		item.Value = Value{Bytes: item.Base64, ContentType: item.ContentType}
		jobs[i] = &Job{QueueMessage: api.QueueMessage(item.plainQueueMessage)}
	}
	return &batch[Job]{Items: jobs, Acks: received.Acks, Gap: received.Gap, Session: received.Session}, nil
}
