package coracle

import (
	"context"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"strings"

	"coracle.invalid/client/api"
)

// Resolver is a local copy of a service's healthy instances. It stays current, and keeps the last known instances
// during an outage. It is safe for concurrent use.
type Resolver struct {
	localCopy
	instances []api.Instance
	// strategy is the service's setting, which may be empty or unknown.
	strategy string
	// credit is how many picks each instance is owed, for a smooth weighted round robin.
	credit map[string]int64
}

// Resolver loads the healthy instances and follows their changes until the resolver or the client is closed. A service
// without instances is not an error. It takes [Tag], [Meta], [Zone] and [InstanceVersion].
func (s *Service) Resolver(ctx context.Context, options ...Option) (*Resolver, error) {
	r := &Resolver{}
	request := withOptions(s.read("").Param("healthy", true), options, instanceFilters)
	err := r.start(ctx, s.client, s.label(), func(ctx context.Context) error {
		return longPoll(ctx, s.client, request, ErrServiceNotFound, func(service *api.ServiceInstances) bool {
			r.update(func() { r.replace(service) })
			return true
		})
	})
	if err != nil {
		return nil, err
	}
	return r, nil
}

func (r *Resolver) replace(service *api.ServiceInstances) {
	previous, strategy := r.credit, r.strategy
	r.instances, r.strategy, r.credit = nil, "", map[string]int64{}
	if service != nil {
		r.instances, r.strategy = service.Items, string(service.Strategy)
	}
	if r.strategy != strategy {
		previous = nil
	}
	for _, instance := range r.instances {
		r.credit[instance.ID] = previous[instance.ID]
	}
}

// Instances returns the current instances.
func (r *Resolver) Instances() []api.Instance {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return slices.Clone(r.instances)
}

// Pick returns an instance that has none of the excluded IDs and a weight above 0, or false if there is none. It follows
// the service's strategy, and by default returns the instances in turn, in proportion to their weights. It sends no
// request, and ignores the service setting slow_start.
func (r *Resolver) Pick(exclude ...string) (api.Instance, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var (
		best  *api.Instance
		total int64
	)
	for i := range r.instances {
		instance := &r.instances[i]
		if instance.Weight == 0 || slices.Contains(exclude, instance.ID) {
			continue
		}
		if r.strategy == "random" {
			// Keeping the nth candidate with a probability of 1/n gives each the same chance.
			if total++; rand.N(total) == 0 {
				best = instance
			}
			continue
		}
		share := instance.Weight
		if r.strategy == "round_robin" {
			share = 1
		}
		total += share
		r.credit[instance.ID] += share
		if best == nil || r.credit[instance.ID] > r.credit[best.ID] {
			best = instance
		}
	}
	if best == nil {
		return api.Instance{}, false
	}
	if r.strategy != "random" {
		r.credit[best.ID] -= total
	}
	return *best, true
}

// HostPort returns an instance's address and main port as in a URL, such as "10.0.0.7:8080" or "[::1]:80".
func HostPort(instance api.Instance) string {
	hostPort := net.JoinHostPort(instance.Address, strconv.FormatInt(instance.Port, 10))
	return strings.TrimSuffix(hostPort, ":0")
}
