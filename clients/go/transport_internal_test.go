package coracle

import (
	"context"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"coracle.invalid/client/internal/wire"
)

func TestASlowNodeDoesNotGetEveryRenewalTwice(t *testing.T) {
	// First attempts wait for a peak slot only for a while.
	const renewals = peakRenewals + maxHedges
	var open atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/livez" {
			return
		}
		open.Add(1)
		defer open.Add(-1)
		<-r.Context().Done()
	}))
	defer server.Close()
	client, err := New(Config{URLs: []string{server.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	var renewing sync.WaitGroup
	defer renewing.Wait()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for range renewals {
		renewing.Go(func() {
			for ctx.Err() == nil {
				client.transport.renew(ctx, wire.New("POST", "/renew"), 9*time.Second, time.Now().Add(9*time.Second), false)
			}
		})
	}
	// Without a limit, the count passes this value on its way to twice the renewals, but does not stay there.
	for steady := 0; steady < 20; steady++ {
		if !sleep(ctx, 20*time.Millisecond) {
			t.Fatalf("%d renewals have %d open requests", renewals, open.Load())
		}
		if open.Load() != renewals+maxHedges {
			steady = 0
		}
	}
}

func TestTheClientDoesNotAlternateBetweenClustersBehindOneURL(t *testing.T) {
	first, second := cluster{id: "1", incarnation: "1"}, cluster{id: "1", incarnation: "2"}
	restored, joining := cluster{id: "2", incarnation: "3", epoch: 7}, cluster{id: "2"}
	a, start := affinity{sightings: make([]sighting, 1)}, time.Now()
	for _, step := range []struct {
		second time.Duration
		seen   cluster
		want   bool
	}{
		{0, first, true}, {1, second, true}, {2, first, false}, {6, second, true}, {8, first, false}, {13, first, true},
		{14, restored, true}, {15, joining, true}, {16, first, false}, {75, first, false}, {76, first, true},
	} {
		if got, _ := a.observe(&route{}, step.seen, start.Add(step.second*time.Second)); got != step.want {
			t.Fatalf("at second %d, accepting %+v is %v", step.second, step.seen, got)
		}
	}
}
