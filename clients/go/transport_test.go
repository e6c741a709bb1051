package coracle_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/api"
)

// If net/http resent the write by itself, it would report only the refused connection, which suggests no effect.
func TestAWriteThatIsCutOnAReusedConnectionHasAnUnknownEffect(t *testing.T) {
	var server *httptest.Server
	server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == "GET" {
			io.WriteString(w, "{}")
			return
		}
		server.Listener.Close()
		panic(http.ErrAbortHandler)
	}))
	server.Start()
	defer server.Close()
	ctx, client := connectTo(t, coracle.Config{URLs: []string{server.URL}, Timeout: 4 * time.Second})
	must(client.Counter("c").Get(ctx))
	_, err := client.Counter("c").Add(ctx, 1)
	expect(t, err, coracle.ErrUnreachable)
	equal(t, coracle.EffectOf(err), coracle.EffectUnknown)
}

func TestACanceledWriteReportsWhetherItWasSent(t *testing.T) {
	canceled, cancel := context.WithCancel(t.Context())
	_, client := connectTo(t, coracle.Config{URLs: []string{intercept(t, func(_ http.ResponseWriter, r *http.Request, _ http.Handler) {
		cancel()
		<-r.Context().Done()
	})}})
	for _, want := range []coracle.Effect{coracle.EffectUnknown, coracle.EffectNone} {
		_, err := client.Counter("c").Add(canceled, 1)
		expect(t, err, context.Canceled)
		equal(t, coracle.EffectOf(err), want)
	}
}

func TestCallsWithShortDeadlinesLeaveASilentNode(t *testing.T) {
	silent := intercept(t, func(_ http.ResponseWriter, r *http.Request, _ http.Handler) { <-r.Context().Done() })
	ctx, client := connectTo(t, coracle.Config{URLs: []string{silent, node.URL}})
	eventually(t, "a call succeeds", func() bool {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		return errorOf(client.Counter("c").Get(ctx)) == nil
	})
}

func TestMistakesAreRejectedBeforeAnythingIsSent(t *testing.T) {
	var requests atomic.Int64
	ctx, client := connectTo(t, coracle.Config{URLs: []string{intercept(t, func(http.ResponseWriter, *http.Request, http.Handler) {
		requests.Add(1)
	})}})
	kv, value := client.KV(), coracle.Text("v")
	for name, err := range map[string]error{
		"foreign option":   errorOf(kv.Put(ctx, "k", value, coracle.Shared())),
		"nil option":       errorOf(kv.Put(ctx, "k", value, nil)),
		"nil session":      errorOf(client.Lock("a").Acquire(ctx, coracle.InSession(nil))),
		"zero fence":       errorOf(kv.Put(ctx, "k", value, coracle.Fence{})),
		"empty key":        errorOf(kv.Delete(ctx, "")),
		"empty name":       client.Queue("").Delete(ctx),
		"dot name":         errorOf(client.Locks("a", "..").Acquire(ctx)),
		"dot in a call":    errorOf(client.API().GroupsMembersDelete(ctx, "..", "3", nil)),
		"header injection": errorOf(kv.Put(ctx, "k", coracle.Value{ContentType: "a\r\nb: c"})),
		"broken UTF-8":     errorOf(client.Queue("q").Send(ctx, value, coracle.Header("a", "\xff"))),
		"empty prefix":     errorOf(client.Txn().DeletePrefix("").Commit(ctx)),
		"zero condition":   errorOf(client.Txn().If(coracle.Held(coracle.Fence{})).Commit(ctx)),
		"nil handler":      client.Queue("q").Work(ctx, nil),
		"unencodable":      errorOf(coracle.JSON(func() {})),
		"password in URL":  errorOf(coracle.New(coracle.Config{URLs: []string{"http://ann:pw@host"}})),
	} {
		t.Run(name, func(t *testing.T) { expect(t, err, coracle.ErrInvalid) })
	}
	equal(t, requests.Load(), 0)
}

func TestEverythingFailsOnAClosedClient(t *testing.T) {
	ctx, client := connect(t)
	session := must(client.Session(ctx, 0))
	claim := must(client.Lock("closed").Acquire(ctx))
	expect(t, client.Close())
	for name, err := range map[string]error{
		"session":  session.Check(),
		"claim":    claim.Release(ctx),
		"acquire":  errorOf(client.Lock("closed").Acquire(ctx)),
		"call":     errorOf(client.API().Version(ctx)),
		"mirror":   errorOf(client.KV().Mirror(ctx, "a")),
		"register": errorOf(client.Service("s").Register(ctx, coracle.Instance{Address: "a"})),
		"join":     errorOf(client.Group("g").Join(ctx, "a", coracle.Value{})),
		"work":     client.Queue("q").Work(ctx, func(context.Context, *coracle.Job) error { return nil }),
		"resolve":  errorOf((&http.Client{Transport: client.RoundTripper(nil)}).Get("http://web/")),
	} {
		t.Run(name, func(t *testing.T) { expect(t, err, coracle.ErrClosed) })
	}
}

func TestSecretsAreNotPrinted(t *testing.T) {
	config := coracle.Config{URLs: []string{node.URL}, User: "ann", Password: "hunter2"}
	ctx, client := connectTo(t, config)
	_, err := client.API().AuthLogin(ctx, api.Login{User: "ann", Password: "hunter2\xff"})
	expect(t, err, coracle.ErrInvalid)
	text := string(must(json.Marshal(config)))
	for _, value := range []any{config, client, client.Lock("a"), api.LoggedIn{Token: "hunter2"}, err} {
		text += fmt.Sprintf("%[1]v %+[1]v %#[1]v %[1]s", value)
	}
	if strings.Contains(text, "hunter2") {
		t.Fatal(text)
	}
}

func TestPlainCallsSendZeroValuesAndReportEmptyResponses(t *testing.T) {
	ctx, client := connect(t)
	calls := client.API()
	instance := must(calls.ServicesInstancesPut(ctx, "plain/a b", "1",
		api.Registration{Address: "h", Weight: new(int64(0)), Meta: map[string]string{"k&": "v="}},
		&api.ServicesInstancesPutParams{TTL: new(api.Duration(90 * time.Second))}))
	equal(t, instance.Weight, 0)
	equal(t, time.Duration(instance.TTL), 90*time.Second)
	found := must(calls.ServicesGet(ctx, "plain/a b", &api.ServicesGetParams{Meta: map[string]string{"k&": "v="}}))
	equal(t, len(found.Items), 1)
	unchanged := &api.ServicesGetParams{After: &found.Revision, Wait: new(api.Duration(time.Microsecond))}
	equal(t, must(calls.ServicesGet(ctx, "plain/a b", unchanged)), nil)
}

func TestInlinedValuesKeepTheirBytes(t *testing.T) {
	ctx, client := connectTo(t, coracle.Config{URLs: []string{intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		r.Header.Del("Coracle-Values")
		forward.ServeHTTP(w, r)
	})}})
	for _, contentType := range []string{"application/json", "text/plain"} {
		for _, text := range []string{`{"id": 9007199254740993,"x":1.10}`, "null", `"\u00e9"`, "[1,\n2]\n", "", "\xff"} {
			must(client.KV().Put(ctx, "inline", coracle.Value{Bytes: []byte(text), ContentType: contentType}))
			value := must(client.KV().Get(ctx, "inline")).Value
			equal(t, value.String()+value.ContentType, text+contentType)
		}
	}
}
