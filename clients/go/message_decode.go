package coracle

import (
	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/fastjson"
)

// This file has the fast path for the responses and frames that carry messages. It gives the same result as encoding/json,
// or fails, which it does on every field that it does not know.

// decodeBatch decodes the response to a receive.
func (s deliverySource[M]) decodeBatch(response *response, err error) (*batch[M], error) {
	if err != nil {
		return nil, err
	}
	if received, ok := readBatch(response.body, s.readMessage); ok {
		return received, nil
	}
	return decoded[batch[M]](response, nil)
}

func readBatch[M any](body []byte, readMessage func(*fastjson.Decoder) *M) (_ *batch[M], ok bool) {
	d := fastjson.NewDecoder(body)
	received := &batch[M]{}
	for name := range d.Fields() {
		switch string(name) {
		case "items":
			fastjson.Array(d, &received.Items, readMessage)
		case "acks":
			fastjson.Array(d, &received.Acks, readSettled)
		case "session":
			received.Session = d.Text()
		case "revision":
			_ = d.Int()
		case "valid_for":
			_ = d.Text()
		default:
			d.Fail()
		}
	}
	return received, d.Succeeded()
}

func readSettled(d *fastjson.Decoder) api.Settled {
	var settled api.Settled
	for name := range d.Fields() {
		switch string(name) {
		case "receipt":
			settled.Receipt = d.Text()
		case "ok":
			settled.OK = d.Bool()
		default:
			d.Fail()
		}
	}
	return settled
}

func readJob(d *fastjson.Decoder) *Job {
	job := &Job{}
	for name := range d.Fields() {
		switch string(name) {
		case "id":
			job.ID = d.Text()
		case "receipt":
			job.Receipt = d.Text()
		case "value_base64":
			job.Value.Bytes = d.Base64()
		case "content_type":
			job.Value.ContentType = d.Text()
		case "headers":
			d.TextMap(&job.Headers)
		case "deliveries":
			job.Deliveries = d.Int()
		case "group":
			job.Group = d.Text()
		case "priority":
			job.Priority = d.Int()
		case "dedup_id":
			job.DedupID = d.Text()
		case "topic":
			job.Topic = d.Text()
		case "seq":
			job.Seq = d.Int()
		case "traceparent":
			job.Traceparent = d.Text()
		case "sent":
			job.Sent = d.Time()
		case "since":
			job.Since = d.Time()
		case "until":
			job.Until = d.Time()
		case "expires":
			job.Expires = d.Time()
		case "valid_for":
			job.ValidFor = api.Duration(d.Duration())
		default:
			d.Fail()
		}
	}

	d.Require(job.Value.Bytes != nil)
	return job
}

func readDelivery(d *fastjson.Decoder) *Delivery {
	return &Delivery{TopicDelivery: api.TopicDelivery(readTopicMessage(d))}
}

func readTopicMessage(d *fastjson.Decoder) api.TopicMessage {
	var message api.TopicMessage
	for name := range d.Fields() {
		switch string(name) {
		case "topic":
			message.Topic = d.Text()
		case "seq":
			message.Seq = d.Int()
		case "revision":
			message.Revision = d.Int()
		case "key":
			message.Key = d.Text()
		case "value_base64":
			message.Value.Bytes = d.Base64()
		case "content_type":
			message.Value.ContentType = d.Text()
		case "headers":
			d.TextMap(&message.Headers)
		case "receipt":
			message.Receipt = d.Text()
		case "deliveries":
			message.Deliveries = d.Int()
		case "traceparent":
			message.Traceparent = d.Text()
		case "time":
			message.Time = d.Time()
		case "until":
			message.Until = d.Time()
		case "expires":
			message.Expires = d.Time()
		case "valid_for":
			message.ValidFor = api.Duration(d.Duration())
		default:
			d.Fail()
		}
	}

	d.Require(message.Value.Bytes != nil)
	return message
}

// readTopicFrame decodes a line of a topic's stream, with its events as messages.
func readTopicFrame(line []byte) (_ *frame, ok bool) {
	d := fastjson.NewDecoder(line)
	parsed := &frame{}
	for name := range d.Fields() {
		switch string(name) {
		case "type":
			parsed.Type = d.Text()
		case "revision":
			parsed.Revision = d.Int()
		case "after":
			parsed.After = new(d.Int())
		case "events":
			fastjson.Array(d, &parsed.messages, readTopicMessage)
		default:
			d.Fail()
		}
	}
	return parsed, d.Succeeded()
}
