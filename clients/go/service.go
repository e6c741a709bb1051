package coracle

import (
	"context"
	"time"

	"coracle.invalid/client/api"
)

const instanceFilters = "Tag Meta Zone InstanceVersion"

// Service is a set of instances that register themselves, and among which callers choose.
type Service struct{ object }

// Service returns a handle to a service.
func (c *Client) Service(name string) *Service { return &Service{object{c, "services", name}} }

// Instances returns the registered instances, healthy or not. It takes [Tag], [Meta], [Zone], [InstanceVersion] and
// [Stale]. To choose an instance to call, use [Service.Resolver].
func (s *Service) Instances(ctx context.Context, options ...Option) ([]api.Instance, error) {
	service, err := fetch[api.ServiceInstances](ctx, s.client, withOptions(s.read(""), options, instanceFilters+" Stale"))
	if isAny(err, ErrServiceNotFound) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return service.Items, nil
}

// Configure changes the settings that are set in config, and keeps all others.
func (s *Service) Configure(ctx context.Context, config api.ServiceConfigRequest) error {
	return s.ResetConfig(ctx, nil, config)
}

// ResetConfig is like [Service.Configure], but first returns the named settings, such as "strategy", to their
// defaults. "all" names every setting.
func (s *Service) ResetConfig(ctx context.Context, names []string, config api.ServiceConfigRequest) error {
	return s.client.do(ctx, changeSettings(s.write("PUT", ""), names, config))
}

// Drain asks an instance to shut down. It is no longer picked, and is removed after the deadline, which can be 0.
func (s *Service) Drain(ctx context.Context, id string, deadline time.Duration) error {
	return s.client.do(ctx, s.write("POST", "/instances/{id}/drain", id).Param("deadline", deadline))
}

// Report records the outcome of a call to an instance. Consecutive errors eject it for all callers for a while.
func (s *Service) Report(ctx context.Context, id string, succeeded bool) error {
	result := "error"
	if succeeded {
		result = "ok"
	}
	return s.client.do(ctx, s.write("POST", "/instances/{id}/report", id).Param("result", result))
}
