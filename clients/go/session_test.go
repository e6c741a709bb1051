package coracle_test

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	coracle "coracle.invalid/client"
)

func TestASlowRenewalDoesNotRepeatThePollForLosses(t *testing.T) {
	var polls [2]atomic.Value
	var count atomic.Int64
	proceed := make(chan struct{})
	defer close(proceed)
	ctx, client := connectTo(t, coracle.Config{URLs: []string{intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if strings.HasSuffix(r.URL.Path, "/renew") {
			<-proceed
		} else if r.Method == "GET" {
			polls[min(count.Add(1)-1, 1)].CompareAndSwap(nil, r.URL.Query().Get("after"))
		}
		forward.ServeHTTP(w, r)
	})}})
	session := must(client.Session(ctx, time.Hour))
	must(client.Lock("polled").Acquire(ctx, coracle.InSession(session))).Context()
	eventually(t, "the session is polled twice", func() bool { return polls[1].Load() != nil })
	if polls[0].Load() == polls[1].Load() {
		t.Fatal("both polls asked for the changes after revision", polls[0].Load())
	}
}
