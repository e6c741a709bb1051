package api

import "encoding/json"

// Request returns the settings that make a new queue like this one, including its flow control.
func (x QueueConfig) Request() (QueueConfigRequest, error) {
	var request QueueConfigRequest
	data, err := json.Marshal(x)
	if err == nil {
		err = json.Unmarshal(data, &request)
	}
	if err == nil && x.Barrier != nil && x.Barrier.Finalizer != nil {
		request.Barrier.Finalizer.Value = x.Barrier.Finalizer.Value
	}
	return request, err
}

// UnmarshalJSON implements [json.Unmarshaler]. An absent GroupConcurrency is 1, because 0 means any number.
func (x *QueueConfig) UnmarshalJSON(data []byte) error {
	type plain QueueConfig
	x.GroupConcurrency = 1
	return json.Unmarshal(data, (*plain)(x))
}

// MarshalJSON implements [json.Marshaler]. It keeps the zeros that lift a limit.
func (x QueueConfig) MarshalJSON() ([]byte, error) {
	type plain QueueConfig
	w := struct {
		plain
		MaxDeliveries    int64  `json:"max_deliveries"`
		GroupConcurrency *int64 `json:"group_concurrency,omitzero"`
	}{plain: plain(x), MaxDeliveries: x.MaxDeliveries}
	// A server without flow control rejects even the default.
	if x.GroupConcurrency != 1 {
		w.GroupConcurrency = &x.GroupConcurrency
	}
	return json.Marshal(w)
}
