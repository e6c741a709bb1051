package coraclegrpc

import (
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"google.golang.org/grpc/resolver"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/api"
)

// selection is what a target asks for.
type selection struct {
	service string
	filters []coracle.Option
	// port names one of an instance's additional ports. If it is empty, the main port is used.
	port string
}

func parseTarget(target resolver.Target) (selection, error) {
	s := selection{service: target.Endpoint()}
	if s.service == "" || target.URL.Host != "" || target.URL.User != nil || target.URL.Fragment != "" {
		return s, errors.New("use a target of the form coracle:///SERVICE, with three slashes; the client has the nodes' URLs")
	}

	query, err := url.ParseQuery(target.URL.RawQuery)
	if err != nil {
		return s, err
	}

	for _, name := range slices.Sorted(maps.Keys(query)) {
		values := query[name]
		switch key, isMeta := strings.CutPrefix(name, "meta."); {
		case name == "tag":
			for _, tag := range values {
				s.filters = append(s.filters, coracle.Tag(tag))
			}
		case name == "zone":
			s.filters = append(s.filters, coracle.Zone(values[0]))
		case name == "version":
			s.filters = append(s.filters, coracle.InstanceVersion(values[0]))
		case isMeta && key != "":
			s.filters = append(s.filters, coracle.Meta(key, values[0]))
		case name == "port":
			s.port = values[0]
		default:
			return s, fmt.Errorf("the parameter %q is unknown: use tag, zone, version, meta.NAME or port", name)
		}

		if slices.Contains(values, "") {
			return s, fmt.Errorf("the parameter %q has no value", name)
		} else if len(values) > 1 && name != "tag" {
			return s, fmt.Errorf("the parameter %q is repeated: only tag can be", name)
		}
	}

	return s, nil
}

// addresses returns those of the instances that can be called. The error reports that there are none, or that an
// instance was left out because it lacks the port.
func (s selection) addresses(instances []api.Instance) (addresses []resolver.Address, err error) {
	for _, instance := range instances {
		if s.port != "" {
			instance.Port = instance.Ports[s.port]
		}
		switch {
		case instance.Weight == 0:
		case instance.Port != 0:
			addresses = append(addresses, resolver.Address{Addr: coracle.HostPort(instance)})
		case s.port != "":
			err = fmt.Errorf("the instance %q is left out, because it has no port named %q", instance.ID, s.port)
		default:
			err = fmt.Errorf("the instance %q is left out, because it has no main port: select one with ?port=NAME", instance.ID)
		}
	}

	if len(addresses) == 0 && err == nil {
		err = errors.New("the service has no healthy instance that matches the target and has a weight above 0")
	}
	return addresses, err
}
