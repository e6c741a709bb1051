package coracle_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/internal/clock"
)

func isFree(ctx context.Context, lock *coracle.Lock) bool {
	return errors.Is(errorOf(lock.Get(ctx)), coracle.ErrLockNotFound)
}

// The context is canceled just before or after the node executes the nth request, for every request of a lock cycle.
func TestCancellationAtAnyPointLeavesNoLock(t *testing.T) {
	for _, isShared := range []bool{false, true} {
		for point := range 6 {
			t.Run(fmt.Sprint(isShared, point), func(t *testing.T) {
				canceled, cancel := context.WithCancel(t.Context())
				defer cancel()
				var step atomic.Int64
				reach := func() {
					if step.Add(1) == int64(point)+1 {
						cancel()
					}
				}
				ctx, client := connectTo(t, coracle.Config{URLs: []string{intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
					reach()
					// The node executes a write even if the client has gone.
					recorded := httptest.NewRecorder()
					if r.Method != "GET" {
						r = r.WithContext(context.WithoutCancel(r.Context()))
					}
					forward.ServeHTTP(recorded, r)
					reach()
					maps.Copy(w.Header(), recorded.Header())
					w.WriteHeader(recorded.Code)
					w.Write(recorded.Body.Bytes())
				})}})
				option := coracle.TTL(time.Hour)
				if isShared {
					option = coracle.InSession(must(client.Session(ctx, time.Hour)))
					step.Store(0)
				}
				lock := client.Lock(t.Name())
				if err := lock.Run(canceled, func(context.Context, coracle.Fence) error { return nil }, option); err != nil {
					expect(t, err, context.Canceled)
				}
				expect(t, must(lock.Acquire(ctx, coracle.Wait(patience))).Release(ctx))
			})
		}
	}
}

func TestRunReleasesAfterAPanicOrError(t *testing.T) {
	ctx, client := connect(t)
	lock, failure := client.Lock("panic"), errors.New("failed")
	func() {
		defer func() { equal(t, recover(), any(failure)) }()
		lock.Run(ctx, func(context.Context, coracle.Fence) error { panic(failure) })
	}()
	equal(t, isFree(ctx, lock), true)
	equal(t, lock.Run(ctx, func(context.Context, coracle.Fence) error { return failure }), failure)
	equal(t, isFree(ctx, lock), true)
}

func TestALossIsTheCauseOfTheContextAndPartOfTheResult(t *testing.T) {
	ctx, client := connect(t)
	lock := client.Lock("broken")
	err := lock.Run(ctx, func(held context.Context, _ coracle.Fence) error {
		expect(t, errorOf(lock.Acquire(ctx, coracle.Wait(0))), coracle.ErrNotAcquired, coracle.ErrLockHeld)
		expect(t, lock.Break(ctx, "test"))
		<-held.Done()
		expect(t, context.Cause(held), coracle.ErrClaimLost)
		return held.Err()
	})
	expect(t, err, coracle.ErrClaimLost, context.Canceled)

	// Here only the release finds out.
	expect(t, lock.Run(ctx, func(context.Context, coracle.Fence) error { return lock.Break(ctx, "") }), coracle.ErrClaimLost)
}

func TestASuspendEndsAClaimWithoutAnyRequest(t *testing.T) {
	ctx, client := connectTo(t, coracle.Config{URLs: []string{intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if strings.HasSuffix(r.URL.Path, "/renew") {
			<-r.Context().Done()
			return
		}
		forward.ServeHTTP(w, r)
	})}})
	checked := must(client.Lock("checked").Acquire(ctx, coracle.TTL(time.Hour)))
	awaited := must(client.Lock("awaited").Acquire(ctx, coracle.TTL(time.Hour))).Context()
	clock.Advance(2 * time.Hour)
	expect(t, checked.Check(), coracle.ErrClaimLost, coracle.ErrSessionLost)
	eventually(t, "the context is canceled", func() bool { return awaited.Err() != nil })
}

func TestSeveralLocksFormOneClaim(t *testing.T) {
	ctx, client := connect(t)
	session := coracle.InSession(must(client.Session(ctx, 0)))
	locks := client.Locks("set-a", "set-cafe\u0301").AndShared("set-c")
	claim := must(locks.Acquire(ctx, session))
	must(client.KV().Put(ctx, "set", coracle.Text("1"), claim.Fence()))
	equal(t, must(client.Txn().If(coracle.Held(claim.Fence())).Commit(ctx)).Succeeded, true)
	expect(t, must(client.Lock("set-c").Acquire(ctx, coracle.Shared(), coracle.Wait(0))).Release(ctx))
	expect(t, errorOf(locks.Acquire(ctx, coracle.Wait(time.Millisecond))), coracle.ErrNotAcquired)

	expect(t, client.Lock("set-a").Break(ctx, ""))
	<-claim.Context().Done()
	expect(t, errorOf(client.KV().Put(ctx, "set", coracle.Text("2"), claim.Fence())), coracle.ErrFenceStale)
	expect(t, claim.Release(ctx), coracle.ErrClaimLost)
	expect(t, locks.Run(ctx, func(context.Context, coracle.Fence) error { return nil }, coracle.Wait(patience)))
	equal(t, isFree(ctx, client.Lock("set-café")), true)
}

func TestGoroutinesOfOneClientExcludeEachOther(t *testing.T) {
	ctx, client := connect(t)
	var inside, lastToken atomic.Int64
	var results []<-chan error
	for range 12 {
		results = append(results, background(func() error {
			return client.Lock("contended").Run(ctx, func(ctx context.Context, fence coracle.Fence) error {
				defer inside.Add(-1)
				if inside.Add(1) != 1 || lastToken.Swap(fence.Token()) >= fence.Token() {
					return errors.New("two holders overlap")
				}
				return client.Fence("contended").Check(ctx, fence.Token())
			})
		}))
	}
	for _, result := range results {
		expect(t, <-result)
	}
	equal(t, must(client.Fence("contended").Get(ctx)), lastToken.Load())
}

func TestALeaderProclaimsUntilItResigns(t *testing.T) {
	ctx, client := connect(t)
	election := client.Election("proclaim")
	equal(t, must(election.Leader(ctx)), nil)
	term := must(election.Campaign(ctx, coracle.Text("a")))
	expect(t, term.Proclaim(ctx, coracle.Text("b")))
	for update, err := range election.Watch(ctx) {
		equal(t, must(update, err).Items[0].Leader.Value.String(), "b")
		break
	}
	expect(t, term.Release(ctx))
	expect(t, term.Proclaim(ctx, coracle.Text("c")), coracle.ErrClosed)
	equal(t, must(election.Leader(ctx)), nil)
}
