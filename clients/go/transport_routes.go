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

// idleTimeout is short, so that the connections of a burst do not stay. The pool reuses its latest connection first.
const idleTimeout = 10 * time.Second

const maxIdle = 256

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
	abandoned   abandonedRequests
	liveness    liveness
	routes      *routes
	// isTrial is set while the route belongs to one renewal. It is not probed, because the current route is.
	isTrial atomic.Bool
	// address is the position of the route's address among those of its host name. Each visit of a URL takes the next.
	address atomic.Int64
	// isBroken is set once a connection has broken after the address had responded. That is no reason to leave it.
	isBroken atomic.Bool
	// isMisconfigured is set by a TLS failure. misconfiguredBefore counts such routes in a row before this one.
	isMisconfigured     atomic.Bool
	misconfiguredBefore int
}

// routes keeps the client on one endpoint until it fails.
type routes struct {
	endpoints []*url.URL
	tls       *tlsSettings
	affinity  affinity
	contact   firstContact
	balancer  balancer
	proven    provenConnections
	addresses addressBook
	active    atomic.Pointer[route]
	// silentAt has, for each endpoint, when its node was last judged silent.
	silentAt []atomic.Pointer[time.Time]
	// open is done when the client has closed its connections.
	open context.Context
	stop context.CancelFunc

	mu sync.Mutex
	// sockets has every open connection. It is nil once the client is closed.
	sockets map[*socket]struct{}
}

func newRoutes(endpoints []*url.URL, tls *tlsSettings, log *slog.Logger) *routes {
	r := &routes{endpoints: endpoints, tls: tls, sockets: map[*socket]struct{}{}}
	r.affinity.log, r.affinity.sightings = log, make([]sighting, len(endpoints))
	r.proven.idle = make(chan *connection, maxIdle)
	r.silentAt = make([]atomic.Pointer[time.Time], len(endpoints))
	r.open, r.stop = context.WithCancel(context.Background())
	r.active.Store(r.newRoute(0, 0))
	return r
}

func (r *routes) newRoute(number, index int) *route {
	route := &route{number: number, index: index, base: r.endpoints[index].String(), routes: r}
	route.address.Store(int64(number / len(r.endpoints)))
	if r.isSingleURL() {
		route.liveness.usable, route.liveness.abandon = r.balancer.verdict()
	} else {
		route.liveness.usable, route.liveness.abandon = context.WithCancelCause(context.Background())
	}
	return route
}

func (r *routes) isSingleURL() bool {
	return len(r.endpoints) == 1
}

// current returns the route for the next request.
func (r *routes) current() *route {
	if route := r.active.Load(); route.abandoned.areOverdue() {
		r.failOver(route)
	}
	return r.active.Load()
}

// following returns a new route to the endpoint after that of previous.
func (r *routes) following(previous *route) *route {
	next := r.newRoute(previous.number+1, (previous.index+1)%len(r.endpoints))
	if previous.isMisconfigured.Load() {
		next.misconfiguredBefore = previous.misconfiguredBefore + 1
	}
	if r.isSingleURL() {
		next.address.Store(previous.address.Load())
		if !previous.isBroken.Load() {
			next.address.Add(1)
		}
	}
	return next
}

// hasTriedAll reports whether a call's misconfigured attempts stand for every known address of every URL. Its own count
// is not enough, because other calls may have moved past a usable address.
func (r *routes) hasTriedAll(attempts int) bool {
	return min(attempts, r.active.Load().misconfiguredBefore) >= len(r.endpoints)*int(max(r.addresses.most.Load(), 1))
}

// failOver leaves a route. Several calls that fail on the same route move the client only once.
func (r *routes) failOver(failed *route) {
	next := r.following(failed)
	// While the others elect a leader, their errors must not lead back to the frozen one.
	for next.index != failed.index && r.wasSilent(next.index) {
		next = r.following(next)
	}
	r.replace(failed, next)
}

func (r *routes) wasSilent(index int) bool {
	at := r.silentAt[index].Load()
	return at != nil && time.Since(*at) < avoidSilent
}

// leaveSilent ends all attempts on a route, so that they are repeated on next or on the route that has replaced it.
func (r *routes) leaveSilent(silent, next *route) {
	now := time.Now()
	r.silentAt[silent.index].Store(&now)
	r.replace(silent, next)
	r.discard(next)
	silent.liveness.abandon(errNodeSilent)
}

// reconnect replaces a route's connections, and stays with its endpoint.
func (r *routes) reconnect(old *route) {
	r.proven.clear()
	r.replace(old, r.newRoute(old.number, old.index))
}

func (r *routes) replace(old, next *route) {
	next.isTrial.Store(false)
	r.active.CompareAndSwap(old, next)
	r.discard(old)
}

// discard closes a route's connections as they become idle, unless it is the current one.
func (r *routes) discard(old *route) {
	if old == r.active.Load() {
		return
	}
	if pool := old.connections.Load(); pool != nil {
		pool.CloseIdleConnections()
	}
}

// pool returns the route's connections. Their number is unlimited, so waits and streams never delay a renewal.
func (r *route) pool() (*http.Transport, error) {
	if pool := r.connections.Load(); pool != nil {
		return pool, nil
	}
	pool, err := r.newPool(&r.address)
	if err != nil {
		return nil, err
	}
	r.connections.CompareAndSwap(nil, pool)
	return r.connections.Load(), nil
}

func (r *route) newPool(address *atomic.Int64) (*http.Transport, error) {
	pool := &http.Transport{
		DialContext: func(ctx context.Context, _, target string) (net.Conn, error) {
			return r.routes.dial(ctx, target, address)
		},
		DisableCompression:  true,
		MaxIdleConnsPerHost: maxIdle,
		IdleConnTimeout:     idleTimeout,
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
	return pool, nil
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

func (r *routes) dial(ctx context.Context, target string, address *atomic.Int64) (net.Conn, error) {
	conn, err := r.addresses.dial(ctx, target, address)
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
	r.stop()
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
