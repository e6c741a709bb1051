package api

import "encoding/json"

// ConfigRequest returns the settings that make a new queue like this one, including its flow control and the zeros that
// lift a limit. Call it on a queue that the client returned, and make any changes to the result.
func (x Queue) ConfigRequest() (QueueConfigRequest, error) {
	var request QueueConfigRequest
	data, err := json.Marshal(x.Config)
	if err == nil {
		err = json.Unmarshal(data, &request)
	}
	if err != nil {
		return request, err
	}

	request.MaxDeliveries = new(x.Config.MaxDeliveries)
	// A server without flow control rejects even the default.
	request.GroupConcurrency = nil
	if x.GroupConcurrency != nil {
		request.GroupConcurrency = new(*x.GroupConcurrency)
	}
	if barrier := x.Config.Barrier; barrier != nil && barrier.Finalizer != nil {
		request.Barrier.Finalizer.Value = barrier.Finalizer.Value
	}
	return request, nil
}
