package coracle_test

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	coracle "coracle.invalid/client"
)

func TestARetryWaitsOnlyForTheTimeThatIsLeft(t *testing.T) {
	var attempts atomic.Int64
	waits := make(chan time.Duration, 100)
	ctx, client := connectTo(t, coracle.Config{URLs: []string{intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if !r.URL.Query().Has("wait") {
			forward.ServeHTTP(w, r)
			return
		}
		waits <- must(time.ParseDuration(r.URL.Query().Get("wait")))
		if attempts.Add(1) > 1 {
			forward.ServeHTTP(w, r)
			return
		}

		// The node joins the wait queue, and its response is lost.
		forward.ServeHTTP(httptest.NewRecorder(), r)
		w.WriteHeader(http.StatusBadGateway)
	})}})
	held := must(node.Client.Lock("overrun").Acquire(ctx))
	expect(t, errorOf(client.Lock("overrun").Acquire(ctx, coracle.Wait(time.Second))), coracle.ErrNotAcquired)
	<-waits
	equal(t, <-waits, time.Millisecond)
	expect(t, held.Release(ctx))
}

func TestTheClientLeavesAnEndpointThatServesWebPages(t *testing.T) {
	for _, status := range []int{http.StatusOK, http.StatusFound, http.StatusNotFound, http.StatusInternalServerError} {
		ctx, client := connectTo(t, coracle.Config{URLs: []string{intercept(t, func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
			w.WriteHeader(status)
			io.WriteString(w, "<html></html>")
		}), node.URL}})
		expect(t, errorOf(client.Counter("c").Get(ctx)), coracle.ErrProtocol)
		expect(t, errorOf(client.Counter("c").Get(ctx)))
	}
}

func TestOneProxysRetryAfterDoesNotDelayTheNextNode(t *testing.T) {
	ctx, client := connectTo(t, coracle.Config{URLs: []string{intercept(t, func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		w.Header().Set("Retry-After", "120")
		w.WriteHeader(http.StatusServiceUnavailable)
	}), node.URL}})
	expect(t, errorOf(client.Counter("c").Get(ctx)))
}

func TestAMemberJoinsAgainWithTheLatestValueThatTheServerAccepts(t *testing.T) {
	ctx, client := connect(t)
	group := client.Group("rejected-value")
	member := must(group.Join(ctx, "a", coracle.Text("first")))
	rejoin := func() string {
		old := must(group.Get(ctx, 0)).Members[0].Session
		must(client.API().SessionsDelete(ctx, old, nil))
		eventually(t, "the member has joined again", func() bool {
			expect(t, member.Err())
			now, err := group.Get(ctx, 0)
			return err == nil && len(now.Members) == 1 && now.Members[0].Session != old
		})
		return string(must(group.Get(ctx, 0)).Members[0].Value.Bytes)
	}
	tooLarge, unsent := coracle.Text(strings.Repeat("x", 5000)), canceledBy(ctx, nil)

	expect(t, member.SetValue(ctx, tooLarge), coracle.ErrTooLarge)
	equal(t, rejoin(), "first")
	expect(t, member.SetValue(unsent, coracle.Text("second")), context.Canceled)
	equal(t, rejoin(), "second")
	expect(t, member.SetValue(unsent, tooLarge), context.Canceled)
	equal(t, rejoin(), "second")
}

func TestACallTriesTheEndpointThatAnotherCallHasLeft(t *testing.T) {
	var requests atomic.Int64
	good := intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if requests.Add(1) == 1 {
			panic(http.ErrAbortHandler)
		}
		forward.ServeHTTP(w, r)
	})
	bad := must(net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}))
	defer bad.Close()
	bad.SetDeadline(time.Now().Add(patience))
	accept := func() net.Conn {
		conn := must(bad.Accept())
		t.Cleanup(func() { conn.Close() })
		return conn
	}
	rejectHandshake := func(conn net.Conn) { io.WriteString(conn, "not a handshake") }
	ctx, client := connectTo(t, coracle.Config{URLs: []string{"https://" + bad.Addr().String(), good}})

	slow := make(chan error, 1)
	go func() { slow <- errorOf(client.Counter(t.Name()).Add(ctx, 1)) }()
	held := accept()
	go client.Counter(t.Name()).Add(ctx, 1)
	rejectHandshake(accept())

	// The other call has failed at both endpoints, and is back at the first.
	accept()
	rejectHandshake(held)
	rejectHandshake(accept())
	expect(t, <-slow)
}
