package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	coracle "coracle.invalid/client"
)

// serve runs one instance of the service "web" until ctx is done or an operator drains it.
func serve(ctx context.Context, id string) error {
	client, err := coracle.FromEnv()
	if err != nil {
		return err
	}
	defer client.Close()
	peers := &http.Client{Transport: client.RoundTripper(nil), Timeout: time.Minute}

	routes := http.NewServeMux()
	// An order needs a price, which any instance can calculate.
	routes.HandleFunc("POST /order", func(w http.ResponseWriter, r *http.Request) {
		item, _ := io.ReadAll(r.Body)
		price, err := post(r.Context(), peers, "http://web/price", string(item))
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		fmt.Fprint(w, id, " ", price)
	})
	routes.HandleFunc("POST /price", func(w http.ResponseWriter, r *http.Request) {
		item, _ := io.ReadAll(r.Body)
		time.Sleep(50 * time.Millisecond) // The work, so that every restart meets requests in progress.
		fmt.Fprint(w, id, " ", string(item))
	})

	// Listen first, so that the first caller finds the port open.
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	server := &http.Server{Handler: routes, ReadHeaderTimeout: time.Minute}
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(listener) }()

	me := coracle.Instance{ID: id, Address: "127.0.0.1", Port: listener.Addr().(*net.TCPAddr).Port}
	registration, err := client.Service("web").Register(ctx, me, coracle.Linger(2*time.Second))
	if err != nil {
		return err
	}
	select {
	case <-ctx.Done():
	case <-registration.Draining():
	case <-registration.Done():
		err = registration.Err()
	case err = <-failed:
	}

	// Keep serving until the callers know that this instance is gone. Then finish the requests in progress.
	stopping, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	return errors.Join(err, registration.Deregister(stopping), server.Shutdown(stopping))
}

// post returns the body of a successful response. Unlike a GET, a POST that fails is not repeated by net/http.
func post(ctx context.Context, client *http.Client, url, body string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, "POST", url, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	response, err := client.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", response.Status, strings.TrimSpace(string(text)))
	}
	return string(text), err
}
