package coracle

import (
	"context"
	"iter"

	"coracle.invalid/client/api"
)

// Schedule sends a message to a queue or a topic at set times, once per cluster. The messages have the headers
// "schedule", "schedule-run" and "schedule-time".
type Schedule struct{ object }

// Schedule returns a handle to a schedule.
func (c *Client) Schedule(name string) *Schedule { return &Schedule{object{c, "schedules", name}} }

// Configure creates or replaces the schedule. It needs one of Cron, Every and At. Repeating the call changes nothing, so
// every instance can make it at startup.
func (s *Schedule) Configure(ctx context.Context, config api.ScheduleConfigRequest, options ...Option) error {
	return s.client.do(ctx, withOptions(s.write("PUT", "").JSON(config), options, "Fence"))
}

// Get returns the schedule's settings, next times and recent runs.
func (s *Schedule) Get(ctx context.Context) (*api.Schedule, error) {
	return fetch[api.Schedule](ctx, s.client, s.read(""))
}

// Queue reads the schedule, and returns the queue that gets its messages.
func (s *Schedule) Queue(ctx context.Context) (*Queue, error) {
	schedule, err := s.Get(ctx)
	if err != nil {
		return nil, err
	}
	if schedule.Config.Queue == "" {
		return nil, invalid("%s has no queue: subscribe to its topic", s.label())
	}
	return s.client.Queue(schedule.Config.Queue), nil
}

// Watch streams the schedule's state and changes. It takes [After] and [Heartbeat].
func (s *Schedule) Watch(ctx context.Context, options ...Option) iter.Seq2[Update[api.Schedule], error] {
	return watchObject[api.Schedule](ctx, s.object, options)
}

// Pause stops firing. Messages that were already sent stay in the queue.
func (s *Schedule) Pause(ctx context.Context, options ...Option) error {
	return s.client.do(ctx, withOptions(s.write("POST", "/pause"), options, "Fence"))
}

// Resume continues after [Schedule.Pause], without firing the times of the pause.
func (s *Schedule) Resume(ctx context.Context, options ...Option) error {
	return s.client.do(ctx, withOptions(s.write("POST", "/resume"), options, "Fence"))
}

// Trigger runs the schedule now, in addition to its due times.
func (s *Schedule) Trigger(ctx context.Context, options ...Option) (*api.ScheduleTriggered, error) {
	return fetch[api.ScheduleTriggered](ctx, s.client, withOptions(s.write("POST", "/trigger"), options, "Fence"))
}

// Delete deletes the schedule, but not the messages that it has sent.
func (s *Schedule) Delete(ctx context.Context, options ...Option) error {
	return s.client.do(ctx, withOptions(s.write("DELETE", ""), options, "Fence"))
}
