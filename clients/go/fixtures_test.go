package coracle_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/coracletest"
)

const patience = time.Minute

// node is shared, so each test uses its own names.
var node *coracletest.Server

func TestMain(m *testing.M) {
	var err error
	if node, err = coracletest.New(); err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	code := m.Run()
	if err := node.Close(); err != nil {
		fmt.Println(err)
		code = 1
	}
	// Every client is closed now, so any goroutine or connection of the package is a leak.
	for deadline := time.Now().Add(patience); code == 0; time.Sleep(20 * time.Millisecond) {
		stacks := make([]byte, 1<<20)
		text := string(stacks[:runtime.Stack(stacks, true)])
		if !strings.Contains(text, "coracle.invalid/client.") && !strings.Contains(text, "persistConn") {
			break
		}
		if time.Now().After(deadline) {
			fmt.Println("goroutines have leaked:", text)
			code = 1
		}
	}
	os.Exit(code)
}

func connect(t *testing.T) (context.Context, *coracle.Client) {
	return connectTo(t, coracle.Config{URLs: []string{node.URL}})
}

func connectTo(t *testing.T, config coracle.Config) (context.Context, *coracle.Client) {
	config.Logger = slog.New(slog.DiscardHandler)
	client := must(coracle.New(config))
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	t.Cleanup(func() {
		cancel()
		client.Close()
	})
	return ctx, client
}

// intercept returns the URL of a proxy to the node. The handler decides whether to forward each request.
func intercept(t *testing.T, handle func(w http.ResponseWriter, r *http.Request, forward http.Handler)) string {
	return interceptServer(t, handle).URL
}

func interceptServer(t *testing.T, handle func(w http.ResponseWriter, r *http.Request, forward http.Handler)) *httptest.Server {
	proxy := httputil.NewSingleHostReverseProxy(must(url.Parse(node.URL)))
	proxy.Transport = &http.Transport{DisableKeepAlives: true}
	proxy.ErrorHandler = func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) }
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { handle(w, r, proxy) }))
	t.Cleanup(server.Close)
	return server
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func errorOf[T any](_ T, err error) error { return err }

// expect checks that err matches all targets, or is nil if there are none.
func expect(t *testing.T, err error, targets ...error) {
	t.Helper()
	if len(targets) == 0 && err != nil {
		t.Fatalf("unexpected error: %v", err)
	}
	for _, target := range targets {
		if !errors.Is(err, target) {
			t.Fatalf("got the error %v, want %v", err, target)
		}
	}
}

func equal[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(patience); !condition(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("waited in vain until %s", what)
		}
	}
}

func background(work func() error) <-chan error {
	result := make(chan error, 1)
	go func() { result <- work() }()
	return result
}
