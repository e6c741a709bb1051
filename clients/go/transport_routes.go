package coracle

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
	"time"
)

// route is one period of using an endpoint. It has its own connections, so the next period resolves the name again and
// cannot inherit a dead connection.
type route struct {
	// number counts the failovers before this route, and index is its endpoint.
	number, index int
	base          string
	// connections is nil until the first request, and while the TLS files cannot be loaded.
	connections atomic.Pointer[http.Transport]
	// certificate is the client certificate with which the connections started, if any.
	certificate atomic.Pointer[tls.Certificate]
	silence     silence
	routes      *routes
}

// routes keeps the client on one endpoint until it fails.
type routes struct {
	endpoints []*url.URL
	tls       *tlsSettings
	affinity  affinity
	contact   firstContact
	active    atomic.Pointer[route]

	mu sync.Mutex
	// sockets has every open connection. It is nil once the client is closed.
	sockets map[*socket]struct{}
}

func newRoutes(endpoints []*url.URL, tls *tlsSettings, log *slog.Logger) *routes {
	r := &routes{endpoints: endpoints, tls: tls, sockets: map[*socket]struct{}{}}
	r.affinity.log, r.affinity.sightings = log, make([]sighting, len(endpoints))
	r.active.Store(&route{base: endpoints[0].String(), routes: r})
	return r
}

// current returns the route for the next request.
func (r *routes) current() *route {
	if route := r.active.Load(); route.silence.isTooLong() {
		r.failOver(route)
	}
	return r.active.Load()
}

// following returns a new route to the endpoint after that of previous.
func (r *routes) following(previous *route) *route {
	index := (previous.index + 1) % len(r.endpoints)
	return &route{number: previous.number + 1, index: index, base: r.endpoints[index].String(), routes: r}
}

// failOver leaves a route. Several calls that fail on the same route move the client only once.
func (r *routes) failOver(failed *route) { r.replace(failed, r.following(failed)) }

// reconnect replaces a route's connections, and stays with its endpoint.
func (r *routes) reconnect(old *route) {
	r.replace(old, &route{number: old.number, index: old.index, base: old.base, routes: r})
}

func (r *routes) replace(old, next *route) {
	r.active.CompareAndSwap(old, next)
	r.discard(old)
}

// discard closes a route's connections as they become idle, unless it is the current one.
func (r *routes) discard(old *route) {
	if pool := old.connections.Load(); pool != nil && old != r.active.Load() {
		pool.CloseIdleConnections()
	}
}

// pool returns the route's connections. Their number is unlimited, so waits and streams never delay a renewal.
func (r *route) pool() (*http.Transport, error) {
	if pool := r.connections.Load(); pool != nil {
		return pool, nil
	}
	pool := &http.Transport{
		DialContext:         r.routes.dial,
		DisableCompression:  true,
		MaxIdleConnsPerHost: 256,
		IdleConnTimeout:     50 * time.Second,
		TLSHandshakeTimeout: attemptTimeout,
		Protocols:           new(http.Protocols),
	}
	pool.Protocols.SetHTTP1(true)
	if r.routes.endpoints[r.index].Scheme == "https" {
		config, certificate, err := r.routes.tls.load()
		if err != nil {
			return nil, err
		}
		pool.TLSClientConfig = config
		r.certificate.CompareAndSwap(nil, certificate)
	}
	r.connections.CompareAndSwap(nil, pool)
	return r.connections.Load(), nil
}

// socket is a connection that closing the client can find.
type socket struct {
	net.Conn
	routes *routes
}

func (s *socket) Close() error {
	s.routes.mu.Lock()
	delete(s.routes.sockets, s)
	s.routes.mu.Unlock()
	return s.Conn.Close()
}

func (r *routes) dial(ctx context.Context, network, address string) (net.Conn, error) {
	dialer := net.Dialer{Timeout: attemptTimeout}
	conn, err := dialer.DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.sockets == nil {
		conn.Close()
		return nil, net.ErrClosed
	}
	opened := &socket{conn, r}
	r.sockets[opened] = struct{}{}
	return opened, nil
}

func (r *routes) close() {
	r.contact.isSettled.Store(true)
	// This also cancels dials that no request is waiting for.
	if pool := r.active.Load().connections.Load(); pool != nil {
		pool.CloseIdleConnections()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for socket := range r.sockets {
		socket.Conn.Close()
	}
	r.sockets = nil
}
