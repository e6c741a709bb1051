package coracle

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

func TestConcurrentConnectionsShareALookup(t *testing.T) {
	const connections = 50
	var queries atomic.Int64
	book := addressBook{resolver: &net.Resolver{
		PreferGo: true,
		Dial: func(context.Context, string, string) (net.Conn, error) {
			queries.Add(1)
			time.Sleep(100 * time.Millisecond)
			return nil, errors.New("the name server is slow, and then fails")
		},
	}}

	var dials sync.WaitGroup
	for range connections {
		dials.Go(func() {
			if _, err := book.dial(t.Context(), "nodes.invalid.:7070", new(atomic.Int64)); err == nil {
				t.Error("the name has resolved")
			}
		})
	}
	dials.Wait()

	if count := queries.Load(); count >= connections {
		t.Errorf("%d connections sent %d queries", connections, count)
	}
}
