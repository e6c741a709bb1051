package coracle

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/wire"
)

// Resolver is a local copy of a service's healthy instances. It stays current, and keeps the last known instances
// during an outage. It is safe for concurrent use.
type Resolver struct {
	localCopy
	// instances is nil until the first snapshot.
	instances map[string]*api.Instance
	picker    picker
}

// Resolver loads the healthy instances and follows their changes until the resolver or the client is closed. A service
// without instances is not an error. It takes [Tag], [Meta], [Zone] and [InstanceVersion].
func (s *Service) Resolver(ctx context.Context, options ...Option) (*Resolver, error) {
	r := &Resolver{}
	request := withOptions(s.read("").Param("healthy", true), options, instanceFilters)
	err := r.start(ctx, s.client, s.label(), func(ctx context.Context) error { return r.follow(ctx, s.client, request) })
	if err != nil {
		return nil, err
	}
	return r, nil
}

// follow watches the service, and starts over when its settings change or its credentials may still be replaced.
func (r *Resolver) follow(ctx context.Context, c *Client, request *wire.Request) error {
	for {
		reader := &serviceReader{resolver: r, client: c, path: request.Path}
		reader.yield = reader.apply
		err := c.stream(ctx, request, defaultHeartbeat, reader)
		switch {
		case err == nil:
			continue
		case r.instances == nil || ctx.Err() != nil || !c.transport.copyOutlasts(err):
			return err
		}

		reader.warn(err)
		sleep(ctx, rotationPoll)
	}
}

// serviceReader applies one watch to a resolver.
type serviceReader struct {
	watcher[api.Instance]
	resolver *Resolver
	client   *Client
	path     string
	// strategy is that of the latest snapshot.
	strategy  string
	isStale   bool
	malformed error
}

func (s *serviceReader) handle(frame *frame) error {
	if frame.Type == "snapshot" && (len(s.snapshot) == 0 || frame.Strategy != "") {
		s.strategy = frame.Strategy
	}
	err := s.watcher.handle(frame)
	if s.malformed != nil {
		return s.malformed
	}
	return err
}

// apply returns false to end the watch.
func (s *serviceReader) apply(update Update[api.Instance], _ error) bool {
	r := s.resolver
	switch update.Type {
	case UpdateReconnecting:
		s.warn(update.Cause)
		return true
	case UpdateSnapshot:
		r.update(func() { r.replace(update.Items, s.strategy) })
	case UpdateChange:
		changed := make([]*api.Instance, len(update.Events))
		for i, event := range update.Events {
			if event.Op == "configured" || event.Op == "reset" {
				// Only a snapshot has the strategy.
				return false
			} else if event.Item != "" && !event.Value.IsZero() {
				s.malformed = errors.Join(s.malformed, json.Unmarshal(event.Value.Bytes, &changed[i]))
			}
		}
		if s.malformed != nil {
			return false
		}

		r.update(func() {
			for i, event := range update.Events {
				r.set(event.Item, changed[i])
			}
		})
	}

	s.isStale = false
	return true
}

func (s *serviceReader) warn(cause error) {
	if !s.isStale {
		s.client.log.Warn("coracle: a local copy cannot be updated, and keeps trying", "of", s.path, "error", cause)
	}
	s.isStale = true
}

func (r *Resolver) replace(instances []api.Instance, strategy string) {
	if strategy != r.picker.strategy {
		r.picker = picker{strategy: strategy}
	}
	previous := r.instances
	r.instances = make(map[string]*api.Instance, len(instances))
	for _, instance := range instances {
		r.set(instance.ID, &instance)
	}
	for id := range previous {
		if r.instances[id] == nil {
			r.picker.remove(id)
		}
	}
}

// set replaces one instance, or removes it if instance is nil.
func (r *Resolver) set(id string, instance *api.Instance) {
	if instance == nil {
		delete(r.instances, id)
		r.picker.remove(id)
		return
	}
	r.instances[id] = instance
	r.picker.put(instance)
}

// Instances returns the current instances, ordered by ID.
func (r *Resolver) Instances() []api.Instance {
	r.mu.RLock()
	defer r.mu.RUnlock()
	instances := make([]api.Instance, 0, len(r.instances))
	for _, id := range slices.Sorted(maps.Keys(r.instances)) {
		instances = append(instances, *r.instances[id])
	}
	return instances
}

// Pick returns an instance that has none of the excluded IDs and a weight above 0, or false if there is none. It follows
// the service's strategy, and by default returns the instances in turn, in proportion to their weights. It sends no
// request, and ignores the service setting slow_start. With exclusions, it draws at random and leaves the rotation as it is.
func (r *Resolver) Pick(exclude ...string) (api.Instance, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if instance := r.picker.pick(exclude); instance != nil {
		return *instance, true
	}
	return api.Instance{}, false
}

// HostPort returns an instance's address and main port as in a URL, such as "10.0.0.7:8080" or "[::1]:80".
func HostPort(instance api.Instance) string {
	hostPort := net.JoinHostPort(instance.Address, strconv.FormatInt(instance.Port, 10))
	return strings.TrimSuffix(hostPort, ":0")
}
