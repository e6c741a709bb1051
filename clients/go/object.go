package coracle

import (
	"context"
	"iter"

	"coracle.invalid/client/internal/wire"
)

// object is what the handles of all named objects share.
type object struct {
	client *Client
	family string
	name   string
}

// Name returns the name with which the handle was created.
func (o object) Name() string { return o.name }

// label returns the object's name for messages, such as "locks/deploy".
func (o object) label() string { return o.family + "/" + o.name }

// request returns a request without an idempotency key. The placeholders in suffix take names.
func (o object) request(method, suffix string, names ...string) *wire.Request {
	return wire.New(method, "/v1/"+o.family+"/{name}"+suffix, append([]string{o.name}, names...)...)
}

func (o object) read(suffix string, names ...string) *wire.Request {
	return o.request("GET", suffix, names...).AddHeader("Accept", "application/json")
}

func (o object) write(method, suffix string, names ...string) *wire.Request {
	request := o.request(method, suffix, names...)
	request.IsKeyed = true
	return request
}

// changeSettings makes a PUT change only the settings in config, and return those in reset to their defaults.
func changeSettings(put *wire.Request, reset []string, config any) *wire.Request {
	// Without merge, a server before 0.1.8 would silently reset the omitted settings.
	return put.Param("merge", true).Repeated("reset", reset).JSON(config)
}

// pages yields the items of a list, and fetches each page when it is needed. An error is the last element.
func pages[T any](ctx context.Context, c *Client, request *wire.Request) iter.Seq2[T, error] {
	type page struct {
		Items      []T    `json:"items"`
		NextCursor string `json:"next_cursor"`
	}
	request.Param("limit", 1000)

	return func(yield func(T, error) bool) {
		for next := request; ; {
			page, err := fetch[page](ctx, c, next)
			if err != nil {
				yield(*new(T), err)
				return
			}

			for _, item := range page.Items {
				if !yield(item, nil) {
					return
				}
			}

			if page.NextCursor == "" {
				return
			}
			next = request.WithCursor(page.NextCursor)
		}
	}
}
