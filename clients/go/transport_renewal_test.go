package coracle

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"testing"
	"time"

	"coracle.invalid/client/internal/clock"
)

func newOfflineClient(t *testing.T, url string) *Client {
	client, err := New(Config{URLs: []string{url}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}

func TestAFullRequestHasTheRenewalsWithTheLeastValidity(t *testing.T) {
	renewer := newOfflineClient(t, "http://127.0.0.1:1").renewer
	now := clock.Now()
	for left := range 2 * maxRenewals {
		renewer.waiting[&renewal{item: left, ttl: time.Hour, due: now, validUntil: now.Add(time.Duration(left))}] = struct{}{}
	}
	renewer.waiting[&renewal{item: -1, ttl: time.Minute, due: now.Add(time.Hour)}] = struct{}{}

	batch, ttl, _ := renewer.take()
	if len(batch) != maxRenewals {
		t.Fatalf("got %d items, want %d", len(batch), maxRenewals)
	}
	if i := slices.IndexFunc(batch, func(r *renewal) bool { return uint(r.item.(int)) >= maxRenewals }); i >= 0 {
		t.Errorf("the request has the item %v", batch[i].item)
	}
	if ttl != time.Minute {
		t.Errorf("got the TTL %s, want the shortest", ttl)
	}
}

func TestAHedgeWaitsForTwiceTheLastResponse(t *testing.T) {
	transport := newOfflineClient(t, "http://127.0.0.1:1").transport
	for _, c := range []struct {
		ttl, last, validity time.Duration
		open                int
		want                time.Duration
	}{
		{15 * time.Second, time.Millisecond, time.Hour, 1, time.Second},
		{15 * time.Second, time.Millisecond, time.Hour, 3, 4 * time.Second},
		{15 * time.Second, 2 * time.Second, time.Hour, 1, 4 * time.Second},
		{3 * time.Second, time.Millisecond, time.Hour, 1, 250 * time.Millisecond},
		{15 * time.Second, 6 * time.Second, 3 * time.Second, 1, 3 * time.Second},
		{15 * time.Second, 6 * time.Second, time.Millisecond, 1, time.Second},
		{15 * time.Second, 6 * time.Second, 0, 1, 12 * time.Second},
	} {
		if got := (&hedger{transport, c.last}).delay(c.ttl, c.open, c.validity); got != c.want {
			t.Errorf("for %+v: got %s", c, got)
		}
	}
}

func TestEachRenewalGetsItsOwnResult(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var statuses map[string][]int
		json.NewDecoder(r.Body).Decode(&statuses)
		results := map[string][]renewalResult{}
		for kind, list := range statuses {
			for _, status := range list {
				body := `{"code":"c` + strconv.Itoa(status) + `","retry":"never"}`
				results[kind] = append(results[kind], renewalResult{status, []byte(body)})
			}
		}
		json.NewEncoder(w).Encode(results)
	}))
	defer server.Close()

	var batch []*renewal
	for i, status := range []int{404, 200, 200, 410, 403} {
		kind := []renewalKind{instanceRenewal, sessionRenewal}[i%2]
		batch = append(batch, &renewal{kind: kind, item: status, done: make(chan struct{})})
	}
	if err := newOfflineClient(t, server.URL).renewer.send(batch, time.Minute); err != nil {
		t.Fatal(err)
	}

	for _, next := range batch {
		if status := next.item.(int); status == http.StatusOK && next.err != nil {
			t.Errorf("a successful item got %v", next.err)
		} else if status != http.StatusOK && !isAny(next.err, Code("c"+strconv.Itoa(status))) {
			t.Errorf("the item with status %d got %v", status, next.err)
		}
	}
}

func TestAnAttemptIsHurriedOnceSomethingStops(t *testing.T) {
	stopping, stop := context.WithCancel(t.Context())
	ctx, limit := startAttemptLimit(hurriedBy(t.Context(), stopping), time.Hour, time.Time{})
	defer limit.stop()

	stop()
	<-ctx.Done()
	if cause := context.Cause(ctx); cause != errNoResponse {
		t.Errorf("got %v", cause)
	}
}
