package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/api"
)

func (d *driver) execute(ctx context.Context, c *command) (result object, err error) {
	result = object{}
	value, options := coracle.Value{Bytes: c.Value, ContentType: c.ContentType}, d.options(c)
	if c.Deadline != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, milliseconds(c.Deadline))
		defer cancel()
	}

	switch c.Op {
	case "connect":
		if d.config, err = coracle.ConfigFromEnv(); err == nil {
			d.config.DisableCombinedSends = c.CombineSends != nil && !*c.CombineSends
			d.client, err = coracle.New(d.config)
		}
	case "describe":
		result["text"] = fmt.Sprintf("%+[1]v %#[1]v %+[2]v %#[2]v", d.client, d.config)
	case "close":
		err = d.client.Close()
	case "cancel":
		d.command(c.Target).cancel()
	case "put":
		var put *api.Put
		if put, err = d.client.KV().Put(ctx, c.Key, value, options...); err == nil {
			result["revision"] = put.Revision
		}
	case "get":
		entry, err := d.client.KV().Get(ctx, c.Key)
		if errors.Is(err, coracle.ErrKeyNotFound) {
			return object{"found": false}, nil
		} else if err != nil {
			return nil, err
		}
		result = withValue(object{"found": true, "revision": entry.ModRevision}, entry.Value)
	case "list":
		var entries []api.Entry
		for entry, err := range d.client.KV().List(ctx, coracle.Prefix(c.Prefix)) {
			if err != nil {
				return nil, err
			}
			entries = append(entries, entry)
		}
		result["items"] = items(entries)
	case "add":
		var counted *api.Counted
		if counted, err = d.client.Counter(c.Name).Add(ctx, 1); err == nil {
			result["value"] = counted.Value
		}
	case "session":
		var session *coracle.Session
		if session, err = d.client.Session(ctx, milliseconds(c.TTL)); err == nil {
			c.handle.Store(session)
			result["session"] = session.ID()
		}
	case "state":
		result["state"] = handle[*coracle.Session](d, c.Target).State()
	case "close_session":
		err = handle[*coracle.Session](d, c.Target).Close(ctx)
	case "hold":
		err = d.hold(ctx, c, options)
	case "check":
		err = handle[*coracle.Claim](d, c.Target).Check()
	case "finish":
		var failure error
		if c.Error != nil {
			failure = errors.New(*c.Error)
		}
		d.command(c.Target).finish(c.Job) <- failure
	case "send":
		_, err = d.client.Queue(c.Queue).Send(ctx, value, options...)
	case "broadcast":
		var received *api.QueueReceived
		if received, err = d.client.Queue(c.Queue).Broadcast(ctx, 0, coracle.Wait(0)); err == nil {
			result = withItems(object{"generation": received.Generation}, received.Items)
		}
	case "work":
		err = d.work(ctx, c, append(options, coracle.Concurrency(c.Concurrency)))
	case "register":
		var registration *coracle.Registration
		instance := coracle.Instance{ID: c.Instance, Address: "127.0.0.1", Port: c.Port}
		if c.Check != nil {
			instance.Check = &coracle.HealthCheck{Probe: c.probe, Interval: milliseconds(c.Check), Timeout: 10 * milliseconds(c.Check)}
		}
		if c.StandBy {
			options = append(options, coracle.StandBy())
		}
		registration, err = d.client.Service(c.Service).Register(ctx, instance, options...)
		c.handle.Store(registration)
	case "update":
		err = handle[*coracle.Registration](d, c.Target).SetStatusWithNote(api.InstanceStatus(c.Status), c.Note)
		handle[*coracle.Registration](d, c.Target).SetWeight(c.Weight)
	case "health":
		d.command(c.Target).health.Store(c)
	case "deregister":
		err = handle[*coracle.Registration](d, c.Target).Deregister(ctx)
	case "pick", "picks":
		resolver, err := cached(d, "service "+c.Service, func() (*coracle.Resolver, error) {
			return d.client.Service(c.Service).Resolver(ctx)
		})
		if err != nil {
			return nil, err
		}

		counts := map[string]int{}
		result["instance"], result["counts"] = nil, counts
		for range max(c.Count, 1) {
			if instance, found := resolver.Pick(); found {
				result["instance"] = instance.ID
				counts[instance.ID]++
			}
		}
	case "first_picks":
		counts := map[string]int{}
		result["counts"] = counts
		for range c.Count {
			resolver, err := d.client.Service(c.Service).Resolver(ctx)
			if err != nil {
				return nil, err
			}

			instance, _ := resolver.Pick()
			counts[instance.ID]++
			resolver.Close()
		}
	case "mirror":
		mirror, err := cached(d, "prefix "+c.Prefix, func() (*coracle.Mirror, error) {
			return d.client.KV().Mirror(ctx, c.Prefix)
		})
		if err != nil {
			return nil, err
		}
		entries, _ := mirror.Snapshot()
		result["keys"] = slices.AppendSeq([]string{}, maps.Keys(entries))
		result["connected"] = mirror.IsConnected()
	case "watch":
		err = d.watch(ctx, c, append(options, coracle.Prefix(c.Prefix)))
	case "subscribe":
		err = d.subscribe(ctx, c, append(options, coracle.FromFirst()))
	default:
		err = fmt.Errorf("unknown command %q", c.Op)
	}
	return result, err
}

// options returns an option for each optional field that the command has.
func (d *driver) options(c *command) (options []coracle.Option) {
	add := func(isSet bool, option func() coracle.Option) {
		if isSet {
			options = append(options, option())
		}
	}

	add(c.TTL != nil, func() coracle.Option { return coracle.TTL(milliseconds(c.TTL)) })
	add(c.Wait != nil, func() coracle.Option { return coracle.Wait(milliseconds(c.Wait)) })
	add(c.Visibility != nil, func() coracle.Option { return coracle.Visibility(milliseconds(c.Visibility)) })
	add(c.TimeLimit != nil, func() coracle.Option { return coracle.TimeLimit(milliseconds(c.TimeLimit)) })
	add(c.Within != nil, func() coracle.Option { return coracle.Within(handle[*coracle.Claim](d, *c.Within).Fence()) })
	add(c.Heartbeat != nil, func() coracle.Option { return coracle.Heartbeat(milliseconds(c.Heartbeat)) })
	add(c.After != nil, func() coracle.Option { return coracle.After(*c.After) })
	add(c.IfMatch != nil, func() coracle.Option { return coracle.IfRevision(*c.IfMatch) })
	add(c.Fence != nil, func() coracle.Option { return handle[*coracle.Claim](d, *c.Fence).Fence() })
	add(c.Priority != nil, func() coracle.Option { return coracle.Priority(*c.Priority) })
	add(c.IdempotencyKey != nil, func() coracle.Option { return coracle.IdempotencyKey(*c.IdempotencyKey) })
	add(c.Session != nil, func() coracle.Option { return coracle.InSession(handle[*coracle.Session](d, *c.Session)) })

	for name, value := range c.Headers {
		options = append(options, coracle.Header(name, value))
	}
	return options
}

// cancellation returns what a block or handler waits for besides its finish command.
func (c *command) cancellation(ctx context.Context) <-chan struct{} {
	if c.IgnoreCancel {
		return nil
	}
	return ctx.Done()
}

func (d *driver) hold(ctx context.Context, c *command, options []coracle.Option) (err error) {
	var claim *coracle.Claim
	switch c.Kind {
	case "lock":
		claim, err = d.client.Lock(c.Name).Acquire(ctx, options...)
	case "semaphore":
		claim, err = d.client.Semaphore(c.Name).Acquire(ctx, append(options, coracle.Capacity(1))...)
	default:
		var term *coracle.Term
		if term, err = d.client.Election(c.Name).Campaign(ctx, coracle.Text("go"), options...); err == nil {
			claim = term.Claim
		}
	}
	if err != nil {
		return err
	}

	c.handle.Store(claim)
	return claim.Run(ctx, func(ctx context.Context, fence coracle.Fence) error {
		d.emit(c, "acquired", object{"token": fence.Token(), "session": claim.Session().ID()})
		select {
		case <-c.finish(0):
		case <-c.cancellation(ctx):
		}
		return nil
	})
}

func (d *driver) work(ctx context.Context, c *command, options []coracle.Option) error {
	var jobs atomic.Int64

	handle := func(ctx context.Context, value coracle.Value, headers map[string]string, batch []api.QueueMessage) error {
		if c.Key != "" {
			if _, err := d.client.KV().Put(ctx, c.Key, coracle.Value{Bytes: c.Value, ContentType: c.ContentType}); err != nil {
				return fmt.Errorf("no result: %w", err)
			}
		}

		job := int(jobs.Add(1))
		d.emit(c, "job", withItems(withValue(object{"job": job, "headers": present(headers)}, value), batch))
		select {
		case err := <-c.finish(job):
			return err
		case <-c.cancellation(ctx):
			d.emit(c, "job_cancelled", object{"job": job})
			return ctx.Err()
		}
	}

	if c.Queue != "" {
		return d.client.Queue(c.Queue).Work(ctx, func(ctx context.Context, job *coracle.Job) error {
			return handle(ctx, job.Value, job.Headers, job.Items)
		}, options...)
	}
	return d.client.Topic(c.Topic).Subscription(c.Subscription).Work(ctx, func(ctx context.Context, m *coracle.Delivery) error {
		return handle(ctx, m.Value, m.Headers, nil)
	}, options...)
}

func withItems(fields object, items []api.QueueMessage) object {
	size := 0
	for _, item := range items {
		size += len(item.Value.Bytes)
	}
	fields["items"] = len(items)
	fields["item_bytes"] = size
	return fields
}

func (d *driver) watch(ctx context.Context, c *command, options []coracle.Option) error {
	for update, err := range d.client.KV().Watch(ctx, options...) {
		if err != nil {
			return err
		}

		switch update.Type {
		case coracle.UpdateSnapshot:
			d.emit(c, "snapshot", object{"items": items(update.Items)})
		case coracle.UpdateChange:
			var events []object
			for _, event := range update.Events {
				events = append(events, withValue(object{"op": event.Op, "key": event.Key}, event.Value))
			}
			d.emit(c, "change", object{"revision": update.Revision, "events": events})
		case coracle.UpdateGap:
			d.emit(c, "gap", object{})
		}
	}
	return nil
}

func (d *driver) subscribe(ctx context.Context, c *command, options []coracle.Option) error {
	for update, err := range d.client.Topic(c.Topic).Subscribe(ctx, options...) {
		if err != nil {
			return err
		}
		if update.Type == coracle.UpdateGap {
			d.emit(c, "gap", object{})
		}
		for _, m := range update.Messages {
			d.emit(c, "message", withValue(object{"topic": m.Topic, "seq": m.Seq, "headers": present(m.Headers)}, m.Value))
		}
	}
	return nil
}

func cached[T any](d *driver, key string, create func() (T, error)) (T, error) {
	if known, exists := d.copies.Load(key); exists {
		return known.(T), nil
	}
	created, err := create()
	if err == nil {
		d.copies.Store(key, created)
	}
	return created, err
}

func milliseconds(count *int64) time.Duration { return time.Duration(*count) * time.Millisecond }

func withValue(fields object, value coracle.Value) object {
	if !value.IsZero() {
		fields["value"], fields["content_type"] = value.Bytes, value.ContentType
	}
	return fields
}

func items(entries []api.Entry) []object {
	items := []object{}
	for _, entry := range entries {
		items = append(items, withValue(object{"key": entry.Key}, entry.Value))
	}
	return items
}

// present keeps a nil map from being encoded as null.
func present(headers map[string]string) map[string]string {
	if headers == nil {
		return map[string]string{}
	}
	return headers
}
