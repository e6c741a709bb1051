package coracle_test

import (
	"context"
	"errors"
	"iter"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/clock"
)

// canceledBy returns a context that was canceled as errgroup does it, with another call's error as its cause.
func canceledBy(ctx context.Context, cause error) context.Context {
	ctx, cancel := context.WithCancelCause(ctx)
	cancel(cause)
	return ctx
}

func TestACanceledCallDoesNotTakeOnTheResponseToAnotherCall(t *testing.T) {
	ctx, client := connect(t)
	_, err := client.KV().Get(canceledBy(ctx, errorOf(client.KV().Get(ctx, "absent"))), "other")
	expect(t, err, context.Canceled)
	equal(t, errors.Is(err, coracle.ErrKeyNotFound), false)
	equal(t, errors.As(err, new(*coracle.ProblemError)), false)

	expect(t, errorOf(client.Election("e").Leader(canceledBy(ctx, coracle.ErrElectionVacant))), context.Canceled)
	expect(t, errorOf(client.Service("s").Instances(canceledBy(ctx, coracle.ErrServiceNotFound))), context.Canceled)
	expect(t, client.Latch("l").Wait(canceledBy(ctx, coracle.ErrLatchNotFound)), context.Canceled)
}

func TestLosingOneSessionDoesNotEndAnother(t *testing.T) {
	ctx, client := connect(t)
	outer := must(client.Lock("outer").Acquire(ctx))
	term := must(client.Election("unrelated").Campaign(ctx, coracle.Text("a")))
	must(client.API().SessionsDelete(ctx, outer.Session().ID(), nil))
	<-outer.Context().Done()

	for _, lost := range []context.Context{outer.Context(), outer.Session().Context()} {
		expect(t, errorOf(client.Lock("inner").Acquire(lost, coracle.InSession(term.Session()))), coracle.ErrSessionLost)
		expect(t, term.Proclaim(lost, coracle.Text("b")), coracle.ErrSessionLost)
		expect(t, term.Check())
	}
	err := errorOf(client.KV().Get(outer.Context(), "k"))
	expect(t, err, context.Canceled, coracle.ErrClaimLost)
	equal(t, errors.As(err, new(*coracle.ClaimLostError)), true)
}

func TestAMemberThatIsCutOffHasNoSlots(t *testing.T) {
	var isCutOff atomic.Bool
	var failedRenewals atomic.Int64
	ctx, client := connectTo(t, coracle.Config{URLs: []string{intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if !isCutOff.Load() {
			forward.ServeHTTP(w, r)
			return
		}
		if strings.HasSuffix(r.URL.Path, "/renewals") {
			failedRenewals.Add(1)
		}
		w.WriteHeader(http.StatusBadGateway)
	})}})
	member := must(client.Group("cut-off").Join(ctx, "a", coracle.Value{}, coracle.TTL(time.Hour)))
	next, stop := iter.Pull2(member.Slots(ctx, 8))
	defer stop()
	share := func() int {
		slots, err, _ := next()
		return len(must(slots, err))
	}
	equal(t, share(), 8)
	isCutOff.Store(true)
	clock.Advance(30 * time.Minute)
	eventually(t, "renewals have failed", func() bool { return failedRenewals.Load() > 2 })
	clock.Advance(time.Hour)
	equal(t, share(), 0)
	isCutOff.Store(false)
	equal(t, share(), 8)
}

func TestClosingLetsACanceledBlockReturnBeforeItReleases(t *testing.T) {
	var isInside, wasReleasedInside atomic.Bool
	ctx, client := connectTo(t, coracle.Config{URLs: []string{intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if r.Method == "DELETE" && isInside.Load() {
			wasReleasedInside.Store(true)
		}
		forward.ServeHTTP(w, r)
	})}})
	result := background(func() error {
		return client.Lock("unwinding").Run(ctx, func(ctx context.Context, _ coracle.Fence) error {
			isInside.Store(true)
			defer isInside.Store(false)
			<-ctx.Done()
			time.Sleep(100 * time.Millisecond)
			return nil
		})
	})
	eventually(t, "the block runs", isInside.Load)
	expect(t, client.Close())
	expect(t, <-result, coracle.ErrClosed)
	equal(t, wasReleasedInside.Load(), false)
	equal(t, isFree(ctx, node.Client.Lock("unwinding")), true)
}

func TestADoubleBarrierReportsWhyItCanceledTheWork(t *testing.T) {
	ctx, client := connect(t)
	barrier := client.Barrier("interrupted")
	expect(t, barrier.Create(ctx, api.NewBarrier{Kind: api.BarrierKindDouble, Parties: new(int64(1))}))
	session := must(client.Session(ctx, time.Hour))
	err := barrier.Run(ctx, "a", func(inside context.Context, _ coracle.Arrival) error {
		clock.Advance(2 * time.Hour)
		<-inside.Done()
		return inside.Err()
	}, coracle.InSession(session))
	expect(t, err, context.Canceled, coracle.ErrSessionLost)
}

func TestAMemberRejoinsAfterAFullDisk(t *testing.T) {
	var opened atomic.Int64
	ctx, client := connectTo(t, coracle.Config{URLs: []string{intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if r.URL.Path != "/v1/sessions" || opened.Add(1) != 2 {
			forward.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Content-Type", "application/problem+json")
		w.WriteHeader(http.StatusInsufficientStorage)
		must(w.Write([]byte(`{"status":507,"code":"disk_full","retry":"after_change","effect":"none"}`)))
	})}})
	group := client.Group("full-disk")
	member := must(group.Join(ctx, "a", coracle.Value{}))
	must(client.API().SessionsDelete(ctx, must(group.Get(ctx, 0)).Members[0].Session, nil))
	eventually(t, "the member is back", func() bool { return member.Err() != nil || len(must(group.Get(ctx, 0)).Members) == 1 })
	expect(t, member.Err())
}
