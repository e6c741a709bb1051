package coracle

import (
	"cmp"
	"context"
	"crypto/rand"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"coracle.invalid/client/api"
)

// Instance describes a server to register. Only Address is required.
type Instance struct {
	// ID is unique within the service, and random by default. Registering an existing ID replaces that instance.
	ID string
	// Address is the host name or IP address that callers use.
	Address string
	Port    int
	// Ports are additional ports by name.
	Ports                 map[string]int64
	Scheme, Zone, Version string
	Tags                  []string
	Meta                  map[string]string
	// Weight is the relative share of calls, up to 1000. Zero means the default, 100.
	Weight int
	// Status is passing by default.
	Status api.InstanceStatus
	// Check, if it is set, decides the status.
	Check *HealthCheck
}

// Registration keeps an instance registered: it renews it, and registers it again after an outage or restore. It ends
// only when it is deregistered, drained or replaced, or when fixed credentials are rejected.
type Registration struct {
	service     object
	id          string
	ttl, linger time.Duration
	standsBy    bool
	// active is done when the registration has ended, with the reason as its cause.
	active    context.Context
	end       context.CancelCauseFunc
	renewNow  chan struct{}
	sendNow   chan struct{}
	draining  chan struct{}
	markDrain func()
	removed   *outcome
	// generation is that of the latest registration, or 0.
	generation atomic.Int64
	// check is nil without a health check.
	check *checker
	// needsCorrection means that the last renewal returned a status that the check's status should replace.
	needsCorrection atomic.Bool

	mu   sync.Mutex
	body api.Registration
	// changes are the parameters that have not been delivered yet. The value of "status" is a health.
	changes map[string]any
}

// Register registers an instance. Without a Check, call it once the server is listening. It takes [TTL], [Linger] and
// [StandBy].
func (s *Service) Register(ctx context.Context, instance Instance, options ...Option) (*Registration, error) {
	r := &Registration{
		service: s.object, id: cmp.Or(instance.ID, strings.ToLower(rand.Text())),
		renewNow: make(chan struct{}, 1), sendNow: make(chan struct{}, 1),
		draining: make(chan struct{}), removed: newOutcome(), changes: map[string]any{},
		body: api.Registration{
			Address: instance.Address, Ports: maps.Clone(instance.Ports), Scheme: instance.Scheme, Zone: instance.Zone,
			Version: instance.Version, Tags: slices.Clone(instance.Tags), Meta: maps.Clone(instance.Meta),
			Status: instance.Status,
		},
	}

	if instance.Port != 0 {
		r.body.Port = new(int64(instance.Port))
	}
	if instance.Weight != 0 {
		r.body.Weight = new(int64(instance.Weight))
	}
	if instance.Check != nil {
		var err error
		if r.check, err = newChecker(*instance.Check); err != nil {
			return nil, err
		}
	}

	check := s.write("PUT", "/instances/{id}", r.id)
	settings := parseOptions(check, options, "TTL Linger StandBy")
	if check.Err != nil {
		return nil, invalid("%v", check.Err)
	}
	r.ttl, r.linger = *cmp.Or(settings.ttl, new(defaultTTL)), settings.linger
	r.standsBy = settings.standsBy || instance.ID == ""

	ctx, stop := either(ctx, s.client.open)
	defer stop()
	// A canceled predecessor with the same ID must not arrive later and replace this registration.
	if err := s.client.awaitReleases(ctx, []string{r.label()}); err != nil {
		return nil, err
	} else if ctx.Err() != nil {
		return nil, interrupted(ctx, check)
	}

	r.active, r.end = context.WithCancelCause(s.client.open)
	r.markDrain = sync.OnceFunc(func() { close(r.draining) })
	registered := newOutcome()
	s.client.tasks.start(func() { r.run(context.WithoutCancel(ctx), registered) })
	if err := registered.wait(ctx, "registering "+r.label()); err != nil {
		r.stop()
		return nil, err
	}
	return r, nil
}

// ID returns the instance's ID.
func (r *Registration) ID() string { return r.id }

// Draining returns a channel that is closed when an operator drains the instance. Finish the current work and stop.
func (r *Registration) Draining() <-chan struct{} { return r.draining }

// Done returns a channel that is closed when the registration has ended permanently.
func (r *Registration) Done() <-chan struct{} { return r.active.Done() }

// Err returns why the registration has ended, or nil: a [ClosedError] if this process ended it, and otherwise a
// [ClaimLostError].
func (r *Registration) Err() error { return context.Cause(r.active) }

// SetStatus changes the instance's health. It is sent in the background, immediately. With a [HealthCheck], maintenance
// and draining override the check, and any other status returns control to it.
func (r *Registration) SetStatus(status api.InstanceStatus) error {
	return r.SetStatusWithNote(status, "")
}

// SetStatusWithNote is like SetStatus, with a reason that is shortened to 256 bytes and stored if the status changes.
func (r *Registration) SetStatusWithNote(status api.InstanceStatus, note string) error {
	// The server would reject all changes together with an unknown status.
	known := []api.InstanceStatus{
		api.InstanceStatusStarting, api.InstanceStatusPassing, api.InstanceStatusWarning,
		api.InstanceStatusCritical, api.InstanceStatusDraining, api.InstanceStatusMaintenance,
	}
	if !slices.Contains(known, status) {
		return invalid("%q is not an instance's status: use one of %v", status, known)
	}
	note = toNote(note)
	r.change("status", health{status, note}, func() { r.body.Status, r.body.Note = status, note })
	signal(r.renewNow)
	return r.Err()
}

// SetWeight changes the instance's share of calls, clamped to 0 to 1000. It is sent in the background, immediately.
func (r *Registration) SetWeight(weight int) {
	weight = min(max(weight, 0), 1000)
	r.change("weight", weight, func() { r.body.Weight = new(int64(weight)) })
	signal(r.renewNow)
}

// SetLoad reports the instance's load, clamped to 0 to 1. It is sent after the next renewal. NaN is ignored.
func (r *Registration) SetLoad(load float64) {
	if !math.IsNaN(load) {
		r.change("load", math.Round(min(max(load, 0), 1)*1000)/1000, func() {})
	}
}

func (r *Registration) change(name string, value any, remember func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.changes[name] = value
	remember()
}

// Deregister removes the instance, and then waits a second ([Linger]) for callers to learn of it. Close the port after
// it returns. A successor with the same ID is not affected, and keeps an operator's overrides.
func (r *Registration) Deregister(ctx context.Context) error {
	r.stop()
	if err := r.removed.wait(ctx, "deregistering "+r.label()); err != nil {
		return err
	}
	if !sleep(ctx, r.linger) {
		return interrupted(ctx, "lingering after deregistering "+r.label())
	}
	return nil
}

func (r *Registration) stop() {
	c := r.service.client
	finished := c.releases.add([]string{r.label()})
	c.tasks.start(func() {
		<-r.removed.done
		finished()
	})
	r.end(closed(r.label() + " is deregistered"))
}

func (r *Registration) label() string { return r.service.label() + "/instances/" + r.id }
