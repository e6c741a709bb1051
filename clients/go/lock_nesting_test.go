package coracle_test

import (
	"context"
	"net/http"
	"strings"
	"testing"

	coracle "coracle.invalid/client"
)

func TestAnAcquireNamesTheEnclosingLocksThatAreStillHeld(t *testing.T) {
	headers := make(chan string, 100)
	ctx, client := connectTo(t, coracle.Config{URLs: []string{intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if strings.HasSuffix(r.URL.Path, "/acquire") || r.URL.Path == "/v1/locks" {
			headers <- r.Header.Get("Coracle-Within")
		}
		forward.ServeHTTP(w, r)
	})}})
	outer := must(client.Lock("outer").Acquire(ctx))
	equal(t, <-headers, "")
	middle := must(client.Lock("middle").Acquire(outer.Context(), coracle.Within(outer.Fence())))
	equal(t, <-headers, outer.Session().ID())
	must(client.Locks("inner-1", "inner-2").Acquire(ctx, coracle.Within(middle.Fence())))
	equal(t, <-headers, middle.Session().ID()+", "+outer.Session().ID())
	must(client.Lock("independent").Acquire(middle.Context()))
	equal(t, <-headers, "")
	expect(t, outer.Release(ctx))
	must(client.Lock("later").Acquire(ctx, coracle.Within(middle.Fence())))
	equal(t, <-headers, middle.Session().ID())
	expect(t, errorOf(client.Lock("foreign").Acquire(ctx, coracle.Within(coracle.NewFence("locks/a", 1)))), coracle.ErrInvalid)
}

func TestWaitingForAnEnclosingLockIsReported(t *testing.T) {
	client, log := connectWithLog(t, coracle.Config{URLs: []string{node.URL}})
	lock, inner := client.Lock("reentered"), make(chan error, 1)
	expect(t, lock.Run(t.Context(), func(ctx context.Context, outer coracle.Fence) error {
		expect(t, errorOf(lock.Acquire(ctx, coracle.Within(outer))), coracle.ErrWouldDeadlock)
		return client.Lock("between").Run(ctx, func(ctx context.Context, _ coracle.Fence) error {
			go func() { inner <- errorOf(lock.Acquire(context.WithoutCancel(ctx))) }()
			log.await(t, "possible deadlock")
			return nil
		})
	}))
	expect(t, <-inner)
}
