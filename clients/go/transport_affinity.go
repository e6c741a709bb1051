package coracle

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"coracle.invalid/client/internal/wire"
)

const (
	clusterHeader = "Coracle-Cluster"
	// switchDelay is how long the chosen cluster must be gone before the client returns to one that it has left, or goes
	// to an older epoch. Behind a load balancer, one endpoint can lead to both.
	switchDelay = 5 * time.Second
	// undoneRestoreDelay is the corresponding time for a cluster that the chosen one replaced by a restore.
	undoneRestoreDelay = time.Minute
	maxLeftClusters    = 8
)

// cluster identifies a cluster. The zero value is that of a response from a proxy.
type cluster struct {
	header, id, incarnation string
	epoch                   uint64
}

func clusterOf(header http.Header) cluster {
	c := cluster{header: header.Get(clusterHeader)}
	id, parameters, _ := strings.Cut(c.header, ";")
	c.id = strings.TrimSpace(id)
	for parameter := range strings.SplitSeq(parameters, ";") {
		switch name, value, _ := strings.Cut(strings.TrimSpace(parameter), "="); name {
		case "epoch":
			c.epoch, _ = strconv.ParseUint(value, 10, 64)
		case "incarnation":
			c.incarnation = value
		}
	}
	return c
}

// conflictsWith reports whether the two are certainly different. A node that is still joining knows only its cluster ID.
func (c cluster) conflictsWith(other cluster) bool {
	differ := func(a, b string) bool { return a != "" && b != "" && a != b }
	return differ(c.id, other.id) || differ(c.incarnation, other.incarnation)
}

// affinity keeps a client on one cluster when its endpoints lead to several.
//
// The first response chooses the cluster. Later requests name it, so a node of another cluster rejects them without
// executing them. The client switches to that cluster immediately if it has a newer epoch, and otherwise only if it has
// replaced the chosen one at all endpoints.
type affinity struct {
	log *slog.Logger

	mu     sync.Mutex
	chosen cluster
	// sightings has the last response of each endpoint.
	sightings []sighting
	// missingSince is since when only other clusters have responded, or zero.
	missingSince time.Time
	left         []cluster
	// conflict is why an endpoint is avoided, until the chosen cluster responds again.
	conflict  string
	listeners map[*func()]struct{}
}

// sighting is zero for an endpoint that has not responded.
type sighting struct {
	isChosen, isOther bool
	// firstRoute is the number of the route on which the other cluster first responded.
	firstRoute int
}

func (a *affinity) current() (chosen cluster, conflict string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.chosen, a.conflict
}

// onSwitch calls notify at each switch to another cluster, until stop is called. notify must not block or use a.
func (a *affinity) onSwitch(notify func()) (stop func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.listeners == nil {
		a.listeners = map[*func()]struct{}{}
	}
	a.listeners[&notify] = struct{}{}
	return func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		delete(a.listeners, &notify)
	}
}

var errSwitched = errors.New("the client has switched to another cluster")

// untilSwitch returns a child of ctx that the next switch cancels with errSwitched.
func (a *affinity) untilSwitch(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := a.onSwitch(func() { cancel(errSwitched) })
	return ctx, func() {
		stop()
		cancel(nil)
	}
}

// hasLeft reports whether the client uses another cluster than source.
func (a *affinity) hasLeft(source cluster) bool {
	chosen, _ := a.current()
	return chosen.conflictsWith(source)
}

// check returns a failure if the response to a request for the expected cluster must not be used.
func (a *affinity) check(route *route, request *wire.Request, expected cluster, head *http.Response) *failure {
	seen := clusterOf(head.Header)
	if seen.id == "" {
		return nil
	}
	wasRejected := head.StatusCode == http.StatusGone && expected.conflictsWith(seen)
	isAccepted, warning := a.observe(route, seen, time.Now())
	if warning != "" {
		a.log.Warn("coracle: " + warning)
	}
	if isAccepted && !wasRejected {
		return nil
	}
	err := &UnreachableError{newBase(ErrUnreachable, nil, "%v failed: %s", request, describeConflict(route, seen))}
	err.isUnknown = !wasRejected && !request.IsRead()
	return &failure{err: err, isRetryable: true, leavesNode: !isAccepted}
}

func describeConflict(route *route, seen cluster) string {
	return fmt.Sprintf("%s belongs to a different cluster (%s) than the one in use: remove it from the URLs, or stop that cluster",
		route.base, seen.header)
}

// observe records a response. It returns whether that is from the chosen cluster now, and anything new to log.
func (a *affinity) observe(route *route, seen cluster, now time.Time) (isAccepted bool, warning string) {
	a.mu.Lock()
	defer a.mu.Unlock()

	switch {
	case !a.chosen.conflictsWith(seen):
		if a.chosen.incarnation == "" && (seen.incarnation != "" || seen.epoch >= a.chosen.epoch) {
			a.chosen = seen
		}
	case a.shouldSwitch(route, seen, now):
		warning = fmt.Sprintf("the client switches from cluster %s to %s at %s", a.chosen.header, seen.header, route.base)
		a.left = append(a.left[max(len(a.left)+1-maxLeftClusters, 0):], a.chosen)
		a.chosen = seen
		clear(a.sightings)
		for notify := range a.listeners {
			(*notify)()
		}
	default:
		if a.conflict == "" {
			a.conflict = describeConflict(route, seen)
			warning = a.conflict
		}
		return false, warning
	}

	a.sightings[route.index], a.missingSince, a.conflict = sighting{isChosen: true}, time.Time{}, ""
	return true, warning
}

func (a *affinity) shouldSwitch(route *route, other cluster, now time.Time) bool {
	if other.epoch > a.chosen.epoch {
		return true
	}

	if a.missingSince.IsZero() {
		a.missingSince = now
		// The chosen cluster has responded since the other sightings.
		for i, old := range a.sightings {
			a.sightings[i] = sighting{isChosen: old.isChosen}
		}
	}

	here := &a.sightings[route.index]
	// Routes go through the endpoints in turn, so a second route to this one means that all others were tried.
	hasTriedAll := len(a.sightings) == 1 || here.isOther && here.firstRoute != route.number
	if !here.isOther {
		*here = sighting{isOther: true, firstRoute: route.number}
	}
	if !hasTriedAll || slices.Contains(a.sightings, sighting{isChosen: true}) {
		return false
	}

	isOlder := other.epoch < a.chosen.epoch
	wasLeft := slices.ContainsFunc(a.left, func(left cluster) bool { return !left.conflictsWith(other) })
	switch missing := now.Sub(a.missingSince); {
	case isOlder && wasLeft:
		return missing >= undoneRestoreDelay
	case isOlder || wasLeft:
		return missing >= switchDelay
	}
	return true
}
