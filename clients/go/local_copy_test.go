package coracle_test

import (
	"fmt"
	"iter"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	coracle "coracle.invalid/client"
)

// countingWriter lets a test see the size of a response's body.
type countingWriter struct {
	http.ResponseWriter
	bytes *atomic.Int64
}

func (w countingWriter) Write(data []byte) (int, error) {
	w.bytes.Add(int64(len(data)))
	return w.ResponseWriter.Write(data)
}

func (w countingWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func TestAResolverDownloadsOnlyTheChange(t *testing.T) {
	var bytes atomic.Int64
	ctx, client := connectTo(t, coracle.Config{URLs: []string{intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		forward.ServeHTTP(countingWriter{w, &bytes}, r)
	})}})
	_, owner := connect(t)
	register := func(i int) {
		must(owner.Service("large").Register(ctx, coracle.Instance{ID: fmt.Sprint(i), Address: "h"}))
	}
	for i := range 50 {
		register(i)
	}
	resolver := must(client.Service("large").Resolver(ctx))
	bytes.Store(0)
	register(50)
	eventually(t, "the resolver has the instance", func() bool { return len(resolver.Instances()) == 51 })
	t.Logf("%d bytes", bytes.Load())
	equal(t, bytes.Load() < 1000, true)
}

func TestSlotsDownloadOnlyTheChange(t *testing.T) {
	var bytes, polls atomic.Int64
	ctx, client := connectTo(t, coracle.Config{URLs: []string{intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if r.URL.Query().Has("wait") {
			polls.Add(1)
		}
		if strings.HasPrefix(r.URL.Path, "/v1/groups/") {
			w = countingWriter{w, &bytes}
		}
		forward.ServeHTTP(w, r)
	})}})
	_, owner := connect(t)
	large := coracle.Text(strings.Repeat("x", 4000))
	first := must(owner.Group("large").Join(ctx, "0", large))
	for i := range 3 {
		must(owner.Group("large").Join(ctx, fmt.Sprint(i+1), large))
	}
	next, stop := iter.Pull2(must(client.Group("large").Join(ctx, "me", coracle.Value{})).Slots(ctx, 64))
	defer stop()
	before, err, _ := next()
	expect(t, err)
	expect(t, first.Leave(ctx))
	after, err, _ := next()
	expect(t, err)
	equal(t, len(after) > len(before), true)
	equal(t, fmt.Sprint(after), fmt.Sprint(must(owner.Group("large").Get(ctx, 64)).Members[3].Slots))
	equal(t, polls.Load(), 0)
	equal(t, bytes.Load() < 4000, true)
}

func TestAMirrorLoadsALargeSnapshotThroughABufferingProxy(t *testing.T) {
	var parts atomic.Int64
	ctx, client := connectTo(t, coracle.Config{URLs: []string{intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		buffer := httptest.NewRecorder()
		forward.ServeHTTP(buffer, r)
		parts.Store(max(parts.Load(), int64(strings.Count(buffer.Body.String(), `"type":"snapshot"`))))
		maps.Copy(w.Header(), buffer.Header())
		w.WriteHeader(buffer.Code)
		buffer.Body.WriteTo(w)
	})}})
	const keys = 4
	for i := range keys {
		must(node.Client.KV().Put(ctx, fmt.Sprint("buffered/", i), coracle.Text(strings.Repeat("x", 900_000))))
	}
	mirror := must(client.KV().Mirror(ctx, "buffered/"))
	equal(t, parts.Load() > 2, true)
	must(node.Client.KV().Put(ctx, "buffered/next", coracle.Text("x")))
	eventually(t, "the mirror has all keys", func() bool {
		entries, _ := mirror.Snapshot()
		return len(entries) == keys+1
	})
}
