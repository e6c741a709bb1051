package coracle_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/api"
)

func TestACanceledPartyBreaksACyclicBarrier(t *testing.T) {
	ctx, client := connect(t)
	barrier := client.Barrier("cyclic")
	expect(t, barrier.Create(ctx, api.NewBarrier{Kind: api.BarrierKindCyclic, Parties: new(int64(3))}))
	expect(t, errorOf(barrier.Enter(ctx, "a", coracle.Wait(0))), coracle.ErrNotAcquired)
	canceled, cancel := context.WithCancel(ctx)
	session := coracle.InSession(must(client.Session(ctx, time.Hour)))
	quitter := background(func() error { return errorOf(barrier.Enter(canceled, "a", session)) })
	other := background(func() error { return errorOf(barrier.Enter(ctx, "b")) })
	eventually(t, "both wait", func() bool { return must(barrier.Get(ctx)).Waiting == 2 })
	cancel()
	expect(t, <-quitter, context.Canceled)
	expect(t, <-other, coracle.ErrBarrierBroken)
}

func TestPartiesLeaveADoubleBarrierTogether(t *testing.T) {
	ctx, client := connect(t)
	barrier := client.Barrier("double")
	expect(t, barrier.Create(ctx, api.NewBarrier{Kind: api.BarrierKindDouble, Parties: new(int64(2))}))
	fast := background(func() error {
		return barrier.Run(ctx, "fast", func(context.Context, coracle.Arrival) error { return nil })
	})
	expect(t, barrier.Run(ctx, "slow", func(context.Context, coracle.Arrival) error {
		eventually(t, "the other party is leaving", func() bool { return must(barrier.Get(ctx)).Inside == 1 })
		equal(t, len(fast), 0)
		return nil
	}))
	expect(t, <-fast)
}

func TestAPartyThatDidNotFinishFailsTheOthers(t *testing.T) {
	ctx, client := connect(t)
	failure := errors.New("no result")
	for name, options := range map[string][]coracle.Option{
		"own":    nil,
		"shared": {coracle.InSession(must(client.Session(ctx, time.Hour)))},
	} {
		for _, want := range []error{failure, context.Canceled} {
			barrier := client.Barrier("double-failed-" + name)
			expect(t, barrier.Create(ctx, api.NewBarrier{Kind: api.BarrierKindDouble, Parties: new(int64(3))}))
			plain := background(func() error { return barrier.Run(ctx, "plain", noWork) })
			strict := background(func() error { return barrier.RunStrict(ctx, "strict", noWork) })
			working, cancel := context.WithCancel(ctx)
			expect(t, barrier.Run(working, "failing", func(context.Context, coracle.Arrival) error {
				if want == failure {
					return failure
				}
				cancel()
				return nil
			}, options...), want)
			cancel()
			expect(t, <-plain, coracle.ErrBarrierBroken)
			expect(t, <-strict, coracle.ErrBarrierBroken)
		}
	}
}

func TestAPartyThatGivesUpAsItIsAdmittedBreaksADoubleBarrier(t *testing.T) {
	ctx, direct := connect(t)
	barrier := direct.Barrier("double-late")
	expect(t, barrier.Create(ctx, api.NewBarrier{Kind: api.BarrierKindDouble, Parties: new(int64(2))}))
	result, admitted := make(chan error, 1), make(chan struct{})
	arrive := sync.OnceFunc(func() {
		go func() {
			result <- barrier.Run(ctx, "other", func(context.Context, coracle.Arrival) error {
				close(admitted)
				return nil
			})
		}()
		<-admitted
	})
	_, client := connectTo(t, coracle.Config{URLs: []string{intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if strings.HasSuffix(r.URL.Path, "/leave") {
			arrive()
		}
		forward.ServeHTTP(w, r)
	})}})
	waiting, cancel := context.WithCancel(ctx)
	hasty := background(func() error { return client.Barrier("double-late").Run(waiting, "hasty", noWork) })
	eventually(t, "the party waits", func() bool { return must(barrier.Get(ctx)).Waiting == 1 })
	cancel()
	expect(t, <-hasty, context.Canceled)
	expect(t, <-result, coracle.ErrBarrierBroken)
}

func TestTheErrorOfAnOlderServerSaysToUpgradeIt(t *testing.T) {
	ctx, client := connectTo(t, coracle.Config{URLs: []string{intercept(t, func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		w.WriteHeader(http.StatusBadRequest)
		fmt.Fprint(w, `{"code":"unknown_parameter","retry":"never","effect":"none"}`)
	})}})
	_, err := client.Barrier("old").Get(ctx)
	expect(t, err, coracle.ErrUnknownParameter)
	equal(t, strings.Contains(err.Error(), "upgrade the server"), true)
}

func noWork(context.Context, coracle.Arrival) error { return nil }

func TestGatesAndLatchesCanBeAwaitedBeforeTheyExist(t *testing.T) {
	ctx, client := connect(t)
	gate, latch := client.Barrier(time.Now().Format("gate-150405.000000")), client.Latch(time.Now().Format("latch-150405.000000"))
	expect(t, gate.Wait(ctx, coracle.Wait(0)), coracle.ErrNotAcquired)
	waits := []<-chan error{
		background(func() error { return gate.Wait(ctx) }),
		background(func() error { return latch.Wait(ctx) }),
	}
	expect(t, gate.Close(ctx))
	expect(t, latch.Create(ctx, api.LatchConfig{Count: new(int64(1))}))
	expect(t, gate.Wait(ctx, coracle.Wait(time.Millisecond)), coracle.ErrBarrierWaiting)
	expect(t, latch.Wait(ctx, coracle.Wait(0)), coracle.ErrLatchClosed)
	expect(t, gate.Open(ctx))
	must(latch.CountDown(ctx, "a"))
	expect(t, <-waits[0])
	expect(t, <-waits[1])
}

func TestAMemberRejoinsAfterALossButNotAfterARemoval(t *testing.T) {
	ctx, client := connect(t)
	group := client.Group("rejoin")
	member := must(group.Join(ctx, "a", coracle.Text("old")))
	next, stop := iter.Pull2(member.Slots(ctx, 64))
	defer stop()
	share := func() int {
		slots, err, _ := next()
		return len(must(slots, err))
	}
	equal(t, share(), 64)
	other := must(group.Join(ctx, "b", coracle.Value{}))
	equal(t, share() < 64, true)
	expect(t, other.Leave(ctx))
	equal(t, share(), 64)

	expect(t, member.SetValue(ctx, coracle.Text("new")))
	session := must(group.Get(ctx, 0)).Members[0].Session
	must(client.API().SessionsDelete(ctx, session, nil))
	equal(t, share(), 0)
	equal(t, share(), 64)
	equal(t, must(group.Get(ctx, 0)).Members[0].Value.String(), "new")

	must(client.API().GroupsMembersDelete(ctx, "rejoin", "a", nil))
	eventually(t, "the membership ends", func() bool { return member.Err() != nil })
	_, err, _ := next()
	expect(t, err, coracle.ErrClaimLost)
}

func TestAGateThatOpensBrieflyBeforeItWasSeenIsNotMissed(t *testing.T) {
	gate := node.Client.Barrier("blink")
	var requests atomic.Int64
	ctx, client := connectTo(t, coracle.Config{URLs: []string{intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if requests.Add(1) == 2 {
			must(0, errors.Join(gate.Open(r.Context()), gate.Close(r.Context())))
		}
		r.URL.RawQuery = strings.Replace(r.URL.RawQuery, "wait=10000ms", "wait=1ms", 1)
		forward.ServeHTTP(w, r)
	})}})
	result := background(func() error { return client.Barrier("blink").Wait(ctx) })
	eventually(t, "the wait ends", func() bool { return len(result) == 1 || requests.Load() > 10 })
	equal(t, len(result), 1)
	expect(t, <-result)
}
