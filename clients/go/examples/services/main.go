// This example registers an HTTP server, and calls it by the name of its service.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"

	coracle "coracle.invalid/client"
)

func main() {
	client, err := coracle.FromEnv()
	if err != nil {
		log.Fatal(err)
	}
	err = run(context.Background(), client)
	client.Close()
	if err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, client *coracle.Client) error {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	defer listener.Close()
	go http.Serve(listener, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "hello") }))
	port := listener.Addr().(*net.TCPAddr).Port

	// docs:begin
	me := coracle.Instance{Address: "127.0.0.1", Port: port}
	registration, err := client.Service("web").Register(ctx, me) // renewed in the background
	if err != nil {
		return err
	}
	defer registration.Deregister(ctx) // runs before the port is closed

	// A caller's requests go to the healthy instances in turn.
	caller := &http.Client{Transport: client.RoundTripper(nil)}
	response, err := caller.Get("http://web/")
	// docs:end
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil || string(body) != "hello" {
		return fmt.Errorf("the response is %q: %v", body, err)
	}
	fmt.Println(registration.ID(), "says", string(body))
	return nil
}
