// Package api has the request and response types of Coracle's HTTP API, and one plain call per operation.
//
// Get a [Client] from the API method of a coracle.Client. Its calls are retried and fail over like any other, but
// nothing that they create is renewed or released for you. Prefer the recipes of package coracle where one exists.
//
// Optional numbers, flags and durations in requests are pointers, because zero differs from the server's default.
// Set them with [Ptr]. A nil parameter struct sends no parameters.
package api

import (
	"context"

	"coracle.invalid/client/internal/wire"
)

// Client makes plain API calls. It is safe for concurrent use.
type Client struct {
	send wire.Sender
}

// NewClient is called by package coracle. Programs use the API method of a coracle.Client.
func NewClient(send wire.Sender) *Client {
	return &Client{send: send}
}

// Ptr returns a pointer to value, like the built-in new.
//
//go:fix inline
func Ptr[T any](value T) *T {
	return new(value)
}

func call[T any](ctx context.Context, c *Client, request *wire.Request) (*T, error) {
	var result *T
	if err := c.send(ctx, request, &result); err != nil {
		return nil, err
	}
	return result, nil
}
