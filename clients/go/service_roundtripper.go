package coracle

import (
	"context"
	"errors"
	"net"
	"net/http"
	"strings"

	"coracle.invalid/client/api"
)

// RoundTripper returns an HTTP transport that sends a request for http://web/path to a healthy instance of the service
// "web". A host with a dot or a port, and localhost, is an ordinary host. Requests go through next, which is
// [http.DefaultTransport] if it is nil.
//
// If an instance cannot be connected to, the request goes to another one. If there is none, it fails with
// [ErrNoHealthyInstance]. Each service is followed from its first request until the client is closed.
func (c *Client) RoundTripper(next http.RoundTripper) http.RoundTripper {
	if next == nil {
		next = http.DefaultTransport
	}
	return &serviceTransport{client: c, next: next}
}

type serviceTransport struct {
	client *Client
	next   http.RoundTripper
}

// loadingResolver lets concurrent first requests share one resolver.
type loadingResolver struct {
	*outcome
	resolver *Resolver
}

func (t *serviceTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	name := request.URL.Host
	if strings.ContainsAny(name, ".:") || name == "localhost" {
		return t.next.RoundTrip(request)
	}

	resolver, err := t.resolver(request.Context(), name)
	var unreachable []string
	for body := request.Body; ; {
		var instance api.Instance
		found := false
		if resolver != nil {
			instance, found = resolver.Pick(unreachable...)
		}
		if !found {
			if body != nil {
				body.Close()
			}
			if resolver != nil {
				err = noInstance(name, err)
			}
			return nil, err
		}

		routed := request.Clone(request.Context())
		routed.Body, routed.URL.Host = body, HostPort(instance)
		if instance.Scheme == "https" {
			routed.URL.Scheme = "https"
		}

		var response *http.Response
		if response, err = t.next.RoundTrip(routed); err == nil {
			// Relative redirects must resolve against the service's name, not against this instance.
			response.Request = request
			return response, nil
		}

		hasBody := body != nil && body != http.NoBody
		if dial, ok := errors.AsType[*net.OpError](err); !ok || dial.Op != "dial" || request.Context().Err() != nil ||
			hasBody && request.GetBody == nil {
			return nil, err
		}

		unreachable = append(unreachable, instance.ID)
		if hasBody {
			var rewindErr error
			if body, rewindErr = request.GetBody(); rewindErr != nil {
				return nil, rewindErr
			}
		}
	}
}

func noInstance(service string, cause error) error {
	return &UnreachableError{newBase(ErrNoHealthyInstance, cause, "the service %q has no healthy instance", service)}
}

// CloseIdleConnections supports [http.Client.CloseIdleConnections].
func (t *serviceTransport) CloseIdleConnections() {
	if next, ok := t.next.(interface{ CloseIdleConnections() }); ok {
		next.CloseIdleConnections()
	}
}

func (t *serviceTransport) resolver(ctx context.Context, name string) (*Resolver, error) {
	stored, exists := t.client.resolvers.Load(name)
	if !exists {
		stored, exists = t.client.resolvers.LoadOrStore(name, &loadingResolver{outcome: newOutcome()})
	}
	entry := stored.(*loadingResolver)

	if !exists {
		t.client.tasks.start(func() {
			var err error
			entry.resolver, err = t.client.Service(name).Resolver(t.client.open)
			if err == nil {
				entry.set(nil)
				<-entry.resolver.Done()
			}
			// The next request starts over, instead of using instances that are no longer updated.
			t.client.resolvers.Delete(name)
			if err != nil {
				entry.set(err)
			}
		})
	}

	select {
	case <-entry.done:
		return entry.resolver, entry.err
	case <-ctx.Done():
		return nil, interrupted(ctx, "resolving the service "+name)
	}
}
