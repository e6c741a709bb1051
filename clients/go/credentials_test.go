package coracle_test

import (
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	coracle "coracle.invalid/client"
)

func reject(w http.ResponseWriter) {
	w.WriteHeader(http.StatusUnauthorized)
	io.WriteString(w, `{"code":"unauthenticated","retry":"never","effect":"none"}`)
}

// logBuffer collects a client's log.
type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *logBuffer) Write(line []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(line)
}

func (b *logBuffer) await(t *testing.T, text string) {
	t.Helper()
	eventually(t, "the log contains "+text, func() bool {
		b.mu.Lock()
		defer b.mu.Unlock()
		return strings.Contains(b.text.String(), text)
	})
}

func connectWithLog(t *testing.T, config coracle.Config) (*coracle.Client, *logBuffer) {
	log := &logBuffer{}
	config.Logger = slog.New(slog.NewTextHandler(log, nil))
	client := must(coracle.New(config))
	t.Cleanup(func() { client.Close() })
	return client, log
}

func TestLocalCopiesOutlastARejectedTokenFile(t *testing.T) {
	var isRevoked atomic.Bool
	file := filepath.Join(t.TempDir(), "token")
	expect(t, os.WriteFile(file, []byte("token"), 0o600))
	proxy := interceptServer(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if r.Header.Del("Authorization"); isRevoked.Load() {
			reject(w)
		} else {
			forward.ServeHTTP(w, r)
		}
	})
	client, log := connectWithLog(t, coracle.Config{URLs: []string{proxy.URL}, TokenFile: file})
	ctx := t.Context()
	mirror, resolver := must(client.KV().Mirror(ctx, "rotated/")), must(client.Service("rotated").Resolver(ctx))

	isRevoked.Store(true)
	proxy.CloseClientConnections()
	log.await(t, "a mirror cannot be updated")
	log.await(t, "a local copy cannot be updated")
	isRevoked.Store(false)

	must(node.Client.KV().Put(ctx, "rotated/a", coracle.Text("1")))
	must(node.Client.Service("rotated").Register(ctx, coracle.Instance{Address: "a"}))
	eventually(t, "both copies are current", func() bool {
		_, exists := mirror.Get("rotated/a")
		return exists && len(resolver.Instances()) == 1
	})
}

func TestLocalCopiesEndWhenPermissionIsDenied(t *testing.T) {
	var isDenied atomic.Bool
	file := filepath.Join(t.TempDir(), "token")
	expect(t, os.WriteFile(file, []byte("token"), 0o600))
	proxy := interceptServer(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if r.Header.Del("Authorization"); isDenied.Load() {
			w.WriteHeader(http.StatusForbidden)
			io.WriteString(w, `{"code":"permission_denied","retry":"never","effect":"none"}`)
		} else {
			forward.ServeHTTP(w, r)
		}
	})
	ctx, client := connectTo(t, coracle.Config{URLs: []string{proxy.URL}, TokenFile: file})
	mirror, resolver := must(client.KV().Mirror(ctx, "denied/")), must(client.Service("denied").Resolver(ctx))
	isDenied.Store(true)
	proxy.CloseClientConnections()
	eventually(t, "both copies have ended", func() bool { return mirror.Err() != nil && resolver.Err() != nil })
	expect(t, mirror.Err(), coracle.ErrPermissionDenied)
	expect(t, resolver.Err(), coracle.ErrPermissionDenied)
}

func TestAPasswordThatIsNoLongerValidIsNotSentAgainAtOnce(t *testing.T) {
	var logins atomic.Int64
	var isChanged atomic.Bool
	ctx, client := connectTo(t, coracle.Config{User: "ann", Password: "old", URLs: []string{
		intercept(t, func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
			if r.URL.Path == "/v1/auth/login" {
				logins.Add(1)
			}
			if isChanged.Load() {
				reject(w)
			} else {
				io.WriteString(w, `{"token":"token"}`)
			}
		}),
	}})
	must(client.Counter("c").Get(ctx))
	isChanged.Store(true)
	for range 3 {
		expect(t, errorOf(client.Counter("c").Get(ctx)), coracle.ErrUnauthenticated)
	}
	equal(t, logins.Load(), 2)
}

func TestFirstCallsThatReachNoNodeAreLogged(t *testing.T) {
	client, log := connectWithLog(t, coracle.Config{URLs: []string{intercept(t, func(http.ResponseWriter, *http.Request, http.Handler) {
		panic(http.ErrAbortHandler)
	})}})
	go client.Counter("c").Get(t.Context())
	log.await(t, "no node has responded")
}

func TestARegistrationThatIsReplacedIsLogged(t *testing.T) {
	client, log := connectWithLog(t, coracle.Config{URLs: []string{node.URL}})
	instance := coracle.Instance{ID: "1", Address: "a"}
	registration := must(client.Service("logged").Register(t.Context(), instance))
	must(node.Client.Service("logged").Register(t.Context(), instance))
	registration.SetWeight(1)
	log.await(t, "a registration has ended")
}

func TestErrorsAboutSettingsShowNoSecret(t *testing.T) {
	for _, config := range []coracle.Config{{KeyFile: "-----BEGIN hunter2"}, {URLs: []string{"http://ann:hunter2", "3@n1"}}} {
		if _, err := coracle.New(config); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Error(err)
		}
	}
}
