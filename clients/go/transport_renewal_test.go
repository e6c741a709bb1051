package coracle

import (
	"context"
	"math/bits"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"coracle.invalid/client/internal/clock"
	"coracle.invalid/client/internal/wire"
)

// starvedCluster returns three URLs that together serve 200 requests per second, in order. A request takes its turn even
// if its client has given up.
func starvedCluster(t *testing.T) (urls []string) {
	var mu sync.Mutex
	var busyUntil time.Time
	for range 3 {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			mu.Lock()
			delay := max(time.Until(busyUntil), 0) + 5*time.Millisecond
			busyUntil = time.Now().Add(delay)
			mu.Unlock()
			sleep(r.Context(), delay)
			w.WriteHeader(http.StatusNoContent)
		}))
		t.Cleanup(server.Close)
		urls = append(urls, server.URL)
	}
	return urls
}

func TestABacklogOfRenewalsDoesNotOverwhelmAStarvedCluster(t *testing.T) {
	const renewals, ttl = 1000, 4 * time.Second
	client, err := New(Config{URLs: starvedCluster(t)})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	var renewed atomic.Int64
	for range renewals {
		go func() {
			for delay := time.Duration(0); sleep(ctx, delay); delay = ttl / 6 {
				if _, err := client.transport.renew(ctx, wire.New("POST", "/renew"), ttl, time.Now().Add(ttl), delay > 0); err == nil {
					renewed.Add(1)
					return
				}
			}
		}()
	}
	routes, connections := client.transport.routes, 0
	for renewed.Load() < renewals && sleep(ctx, 10*time.Millisecond) {
		routes.mu.Lock()
		connections = max(connections, len(routes.sockets))
		routes.mu.Unlock()
	}
	t.Logf("%d renewals succeeded, with up to %d connections", renewed.Load(), connections)
	if renewed.Load() < renewals || connections > 2*renewals {
		t.Errorf("want %d renewals, with at most %d connections", renewals, 2*renewals)
	}
}

func TestTheRenewalWithTheLeastTimeLeftGoesFirst(t *testing.T) {
	arrived := make(chan string, 4)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			arrived <- r.URL.Path
		}
		w.WriteHeader(http.StatusNoContent)
	}))
	defer server.Close()
	client, err := New(Config{URLs: []string{server.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	slots := &client.transport.peakSlots[bits.Len(3*3600)]
	var release func()
	for range peakRenewals {
		_, release = slots.request(time.Now())
	}
	_, leave := slots.request(time.Now())
	leave()

	for i, left := range []time.Duration{2 * time.Hour, 3 * time.Hour, time.Hour} {
		isRetry := i == 0
		go client.transport.renew(t.Context(), wire.New("POST", "/"+left.String()), 3*time.Hour, time.Now().Add(left), isRetry)
		for isWaiting := false; !isWaiting; time.Sleep(time.Millisecond) {
			if len(arrived) > 0 {
				t.Fatalf("the renewal of %s has exceeded the limit", <-arrived)
			}
			slots.mu.Lock()
			isWaiting = len(slots.waiting) == i+2
			slots.mu.Unlock()
		}
	}
	release()
	for _, want := range []string{"/1h0m0s", "/2h0m0s", "/3h0m0s"} {
		if got := <-arrived; got != want {
			t.Errorf("got the renewal of %s, want %s", got, want)
		}
	}
}

func TestARenewalCloseToExpiryDoesNotWaitLongForAUsualSlot(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Write([]byte(`{"items":[]}`))
	}))
	defer server.Close()
	client, err := New(Config{URLs: []string{server.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for range usualRenewals {
		client.transport.awaitRenewalSlot(ctx, time.Hour)
	}
	for _, isRetry := range []bool{false, true} {
		if _, err := client.transport.renew(ctx, wire.New("POST", "/renew"), time.Hour, time.Now().Add(time.Second), isRetry); err != nil {
			t.Errorf("with isRetry %v: %v", isRetry, err)
		}
	}
	deliveries := leases{client: client, request: wire.New("POST", "/renew"), visibility: time.Hour}
	batch := []*lease{{validUntil: clock.Now().Add(time.Hour)}, {validUntil: clock.Now().Add(time.Second)}}
	if err := deliveries.renew(ctx, batch); err != nil {
		t.Errorf("for deliveries: %v", err)
	}
}

func TestDeliveriesLateRenewalsAndShorterTTLsNeedNoneOfThePeakSlots(t *testing.T) {
	var attempts atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost && attempts.Add(1) == 1 {
			panic(http.ErrAbortHandler)
		}
		w.WriteHeader(http.StatusNoContent)
	}))
	defer server.Close()
	client, err := New(Config{URLs: []string{server.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for range peakRenewals {
		client.transport.peakSlots[bits.Len(3600)].request(time.Now())
	}
	if _, err := client.transport.renewBatch(ctx, wire.New("POST", "/renew"), time.Hour, time.Hour); err != nil {
		t.Errorf("for deliveries: %v", err)
	}
	if _, err := client.transport.renew(ctx, wire.New("POST", "/renew"), time.Hour, time.Now().Add(time.Second), false); err != nil {
		t.Errorf("for a session: %v", err)
	}
	if _, err := client.transport.renew(ctx, wire.New("POST", "/renew"), time.Minute, time.Now().Add(time.Minute), true); err != nil {
		t.Errorf("for the retry of a shorter TTL: %v", err)
	}
}
