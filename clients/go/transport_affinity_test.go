package coracle_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/coracletest"
)

func TestAFailoverDoesNotWriteToAnotherCluster(t *testing.T) {
	other := coracletest.Start(t)
	var isDown atomic.Bool
	toOther := httputil.NewSingleHostReverseProxy(must(url.Parse(other.URL)))
	toOther.Transport = &http.Transport{DisableKeepAlives: true}
	first := intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if isDown.Load() {
			panic(http.ErrAbortHandler)
		}
		forward.ServeHTTP(w, r)
	})
	second := intercept(t, func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
		if !isDown.Load() {
			panic(http.ErrAbortHandler)
		}
		toOther.ServeHTTP(w, r)
	})
	ctx, client := connectTo(t, coracle.Config{URLs: []string{first, second}, Timeout: 2 * time.Second})
	eventually(t, "the first cluster is chosen", func() bool { return errorOf(client.Counter("affinity").Get(ctx)) == nil })
	isDown.Store(true)
	eventually(t, "an error names the other cluster", func() bool {
		_, err := client.Counter("affinity").Add(ctx, 1)
		expect(t, err, coracle.ErrUnreachable)
		return strings.Contains(err.Error(), second+" belongs to a different cluster")
	})
	equal(t, must(other.Client.Counter("affinity").Get(ctx)).Value, 0)
	isDown.Store(false)
	eventually(t, "the first cluster is used again", func() bool { return errorOf(client.Counter("affinity").Get(ctx)) == nil })
}

// The new cluster is further along than the old one, so the old revisions look valid to it.
func TestLocalCopiesFollowAClusterThatReplacesTheirs(t *testing.T) {
	old, replacement := coracletest.Start(t), coracletest.Start(t)
	var target atomic.Pointer[url.URL]
	target.Store(must(url.Parse(old.URL)))
	proxy := &httputil.ReverseProxy{
		Transport:    &http.Transport{DisableKeepAlives: true},
		ErrorHandler: func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) },
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(target.Load())
			r.Out.URL.RawQuery = strings.Replace(r.Out.URL.RawQuery, "wait=10000ms", "wait=200ms", 1)
		},
	}
	ctx, client := connectTo(t, coracle.Config{URLs: []string{intercept(t, func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
		proxy.ServeHTTP(w, r)
	})}})
	for i, server := range []*coracletest.Server{old, replacement} {
		must(server.Client.KV().Put(ctx, fmt.Sprint("k/", i), coracle.Text("v")))
		must(server.Client.Service("s").Register(ctx, coracle.Instance{ID: fmt.Sprint(i), Address: "h"}))
		for range 5 * (i + 1) {
			must(server.Client.Counter("c").Add(ctx, 1))
		}
	}
	mirror, resolver := must(client.KV().Mirror(ctx, "k/")), must(client.Service("s").Resolver(ctx))
	target.Store(must(url.Parse(replacement.URL)))
	expect(t, old.Close())
	eventually(t, "both copies are those of the new cluster", func() bool {
		entries, _ := mirror.Snapshot()
		instance, _ := resolver.Pick()
		return len(entries) == 1 && entries["k/1"].Key != "" && instance.ID == "1"
	})
}

// The old cluster keeps running, and no renewal is due, so only the switch can end the stream, the session and the job.
func TestASwitchEndsWhatIsOpenInTheOldCluster(t *testing.T) {
	old, replacement := coracletest.Start(t), coracletest.Start(t)
	var target atomic.Pointer[url.URL]
	target.Store(must(url.Parse(old.URL)))
	var waits atomic.Int64
	proxy := &httputil.ReverseProxy{
		Transport:    &http.Transport{DisableKeepAlives: true},
		ErrorHandler: func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) },
		Rewrite:      func(r *httputil.ProxyRequest) { r.SetURL(target.Load()) },
	}
	ctx, client := connectTo(t, coracle.Config{URLs: []string{intercept(t, func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
		if r.URL.Path == "/v1/services/s" && r.URL.Query().Has("watch") {
			waits.Add(1)
		}
		proxy.ServeHTTP(w, r)
	})}})
	for i, server := range []*coracletest.Server{old, replacement} {
		must(server.Client.KV().Put(ctx, fmt.Sprint("k/", i), coracle.Text("v")))
		must(server.Client.Service("s").Register(ctx, coracle.Instance{ID: fmt.Sprint(i), Address: "h"}))
	}
	mirror, resolver := must(client.KV().Mirror(ctx, "k/")), must(client.Service("s").Resolver(ctx))
	session := must(client.Session(ctx, 10*time.Minute))
	must(client.Queue("q").Send(ctx, coracle.Text("job")))
	handling := make(chan context.Context, 1)
	go client.Queue("q").Work(ctx, func(ctx context.Context, _ *coracle.Job) error {
		handling <- ctx
		<-ctx.Done()
		return ctx.Err()
	}, coracle.Visibility(10*time.Minute))
	job := <-handling
	eventually(t, "the resolver waits", func() bool { return waits.Load() > 0 })

	target.Store(must(url.Parse(replacement.URL)))
	must(client.Counter("c").Get(ctx))
	eventually(t, "the session and the job are lost", func() bool { return session.Check() != nil && job.Err() != nil })
	eventually(t, "both copies are those of the new cluster", func() bool {
		entries, _ := mirror.Snapshot()
		instance, _ := resolver.Pick()
		return len(entries) == 1 && entries["k/1"].Key != "" && instance.ID == "1"
	})
}
