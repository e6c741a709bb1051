package coracle_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/api"
)

func TestPicksFollowTheWeights(t *testing.T) {
	ctx, client := connect(t)
	service := client.Service("weights")
	resolver := must(service.Resolver(ctx, coracle.Tag("x")))
	must(service.Register(ctx, coracle.Instance{ID: "a", Address: "::1", Port: 80, Weight: 300, Tags: []string{"x"}}))
	must(service.Register(ctx, coracle.Instance{ID: "untagged", Address: "h"}))
	b := must(service.Register(ctx, coracle.Instance{ID: "b", Address: "h", Tags: []string{"x"}}))
	eventually(t, "both are known", func() bool { return len(resolver.Instances()) == 2 })
	picks := map[string]int{}
	for range 400 {
		instance, _ := resolver.Pick()
		picks[coracle.HostPort(instance)]++
	}
	equal(t, picks["[::1]:80"], 300)
	equal(t, picks["h"], 100)
	expect(t, service.Report(ctx, "a", true))

	for _, status := range []api.InstanceStatus{"starting", "critical", "draining", "maintenance", "warning", "passing"} {
		expect(t, b.SetStatus(status))
		eventually(t, "the status is "+string(status), func() bool { return must(service.Instances(ctx))[1].Status == status })
	}
	expect(t, b.SetStatus("fine"), coracle.ErrInvalid)
	eventually(t, "both are healthy", func() bool { return len(resolver.Instances()) == 2 })
	b.SetLoad(1.0 / 3)
	b.SetWeight(0)
	eventually(t, "weight 0 is never picked", func() bool {
		_, found := resolver.Pick("a")
		return !found
	})
}

func TestTheRoundTripperSkipsAnInstanceThatIsDown(t *testing.T) {
	ctx, client := connect(t)
	up := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, r.Host+r.URL.Path+string(must(io.ReadAll(r.Body))))
	}))
	defer up.Close()
	// The test's dialer refuses the second instance, so no port needs to stay closed.
	caller := &http.Client{Transport: client.RoundTripper(&http.Transport{
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			if address != up.Listener.Addr().String() {
				return nil, &net.OpError{Op: "dial", Err: net.ErrClosed}
			}
			return net.Dial(network, address)
		},
	})}
	defer caller.CloseIdleConnections()
	expect(t, errorOf(caller.Get("http://nothing/")), coracle.ErrNoHealthyInstance)

	must(client.Service("echo").Register(ctx, coracle.Instance{Address: "127.0.0.1", Port: up.Listener.Addr().(*net.TCPAddr).Port}))
	must(client.Service("echo").Register(ctx, coracle.Instance{Address: "down.invalid", Port: 1}))
	for _, host := range []string{"echo", "echo", "echo", up.Listener.Addr().String()} {
		response := must(caller.Post("http://"+host+"/a", "text/plain", strings.NewReader("b")))
		equal(t, string(must(io.ReadAll(response.Body))), host+"/ab")
		response.Body.Close()
	}
}

func TestACanceledRegistrationIsUndone(t *testing.T) {
	canceled, cancel := context.WithCancel(t.Context())
	defer cancel()
	returned := make(chan struct{})
	ctx, client := connectTo(t, coracle.Config{URLs: []string{intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if cancel(); r.Method == "PUT" {
			<-returned
		}
		forward.ServeHTTP(w, r)
	})}})
	_, err := client.Service("undone").Register(canceled, coracle.Instance{Address: "h"}, coracle.TTL(time.Hour))
	close(returned)
	expect(t, err, context.Canceled)
	expect(t, client.Close())
	equal(t, len(must(node.Client.Service("undone").Instances(ctx))), 0)
}

func TestRoundTrippersShareTheirResolvers(t *testing.T) {
	var loads atomic.Int64
	ctx, client := connectTo(t, coracle.Config{URLs: []string{intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if !r.URL.Query().Has("wait") {
			loads.Add(1)
		}
		forward.ServeHTTP(w, r)
	})}})
	for range 10 {
		request := must(http.NewRequestWithContext(ctx, "GET", "http://shared/", nil))
		expect(t, errorOf(client.RoundTripper(nil).RoundTrip(request)), coracle.ErrNoHealthyInstance)
	}
	if loads.Load() >= 10 {
		t.Fatalf("the service was loaded %d times", loads.Load())
	}
}

func TestADrainedInstanceDoesNotRegisterAgain(t *testing.T) {
	var isExpired atomic.Bool
	ctx, client := connectTo(t, coracle.Config{URLs: []string{intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if isExpired.Load() && r.Method == "PUT" {
			t.Error("the instance registered again, which cancels its drain")
		}
		if isExpired.Load() && r.URL.Path == "/v1/renewals" {
			io.WriteString(w, `{"instances":[{"status":410,"body":{"code":"session_expired","retry":"never","effect":"none"}}]}`)
			return
		}
		forward.ServeHTTP(w, r)
	})}})
	registration := must(client.Service("drained").Register(ctx, coracle.Instance{ID: "a", Address: "h"}, coracle.TTL(time.Hour)))
	must(client.API().ServicesInstancesDrain(ctx, "drained", "a", nil))
	registration.SetWeight(1)
	<-registration.Draining()
	isExpired.Store(true)
	registration.SetWeight(2)
	eventually(t, "the registration ends", func() bool { return registration.Err() != nil || t.Failed() })
	expect(t, registration.Err(), coracle.ErrClaimLost)
}

func TestTheStatusFollowsConsecutiveProbes(t *testing.T) {
	ctx, client := connect(t)
	service, results, count := client.Service("streaks"), make(chan rune), 0
	probe := func(ctx context.Context) error {
		select {
		case <-ctx.Done():
		case result := <-results:
			if count++; result == 'c' {
				panic(count)
			} else if result == 'w' {
				return fmt.Errorf("%w %d", coracle.HealthWarning("slow"), count)
			}
		}
		return nil
	}
	expect(t, errorOf(service.Register(ctx, coracle.Instance{Address: "h", Check: &coracle.HealthCheck{}})), coracle.ErrInvalid)
	check := &coracle.HealthCheck{Probe: probe, Interval: time.Millisecond, Timeout: time.Hour}
	must(service.Register(ctx, coracle.Instance{Address: "h", Check: check}))
	// A note is that of the result that changed the status, so it shows how many results that took.
	for _, step := range [][3]string{{"p", "passing", ""}, {"ccpccc", "critical", "the health check panicked: 7"}, {"wcww", "warning", "slow 11"}} {
		for _, result := range step[0] {
			results <- result
		}
		eventually(t, step[1], func() bool { return string(must(service.Instances(ctx))[0].Status) == step[1] })
		equal(t, must(service.Instances(ctx))[0].Note, step[2])
	}
}
