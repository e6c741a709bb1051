package coracle_test

import (
	"context"
	"net/http"
	"testing"
	"time"

	coracle "coracle.invalid/client"
)

// runStubbornly holds a lock in a block that ignores its context, until finish is called.
func runStubbornly(ctx context.Context, lock *coracle.Lock, option coracle.Option) (finish func() error) {
	entered, proceed := make(chan struct{}), make(chan struct{})
	result := background(func() error {
		return lock.Run(ctx, func(context.Context, coracle.Fence) error {
			close(entered)
			<-proceed
			return nil
		}, option)
	})
	<-entered
	return func() error {
		close(proceed)
		return <-result
	}
}

func TestClosingNeverReleasesUnderARunningBlock(t *testing.T) {
	ctx, client := connect(t)
	_, other := connect(t)
	session := must(other.Session(ctx, time.Hour))
	finishOwn := runStubbornly(ctx, client.Lock("stubborn"), coracle.TTL(time.Hour))
	finishShared := runStubbornly(ctx, other.Lock("stubborn-shared"), coracle.InSession(session))
	must(client.Lock("bystander").Acquire(ctx, coracle.TTL(time.Hour)))

	sessionClosed := background(func() error { return session.Close(ctx) })
	expect(t, client.Close(), coracle.ErrStillRunning)
	expect(t, <-sessionClosed, coracle.ErrStillRunning)
	equal(t, isFree(ctx, node.Client.Lock("stubborn")), false)
	equal(t, isFree(ctx, node.Client.Lock("stubborn-shared")), false)
	equal(t, isFree(ctx, node.Client.Lock("bystander")), true)

	expect(t, finishOwn(), coracle.ErrClosed)
	expect(t, finishShared(), coracle.ErrClosed)
	eventually(t, "the open client releases its lock", func() bool { return isFree(ctx, node.Client.Lock("stubborn-shared")) })
}

func TestAPanicInTheTracingHookDoesNotPreventReleases(t *testing.T) {
	type traceKey struct{}
	ctx, client := connectTo(t, coracle.Config{URLs: []string{node.URL}, InjectHeaders: func(ctx context.Context, header http.Header) {
		header.Set("X-Trace", ctx.Value(traceKey{}).(string))
	}})
	must(client.Lock("traced").Acquire(context.WithValue(ctx, traceKey{}, "a"), coracle.TTL(time.Hour)))
	expect(t, client.Close())
	equal(t, isFree(ctx, node.Client.Lock("traced")), true)
}

func TestABrokenLockStopsRenewingOnlyItsOwnSession(t *testing.T) {
	ctx, client := connect(t)
	own := must(client.Locks("broken-own", "broken-sibling").Acquire(ctx, coracle.TTL(time.Hour)))
	guest := must(client.Lock("broken-shared").Acquire(ctx, coracle.TTL(time.Hour)))
	shared := guest.Session()
	must(client.KV().Put(ctx, "broken-shared", coracle.Text("attached"), coracle.InSession(shared)))
	expect(t, client.Lock("broken-own").Break(ctx, "test"))
	expect(t, client.Lock("broken-shared").Break(ctx, "test"))
	<-own.Context().Done()
	<-guest.Context().Done()
	eventually(t, "the session has ended", func() bool { return own.Session().State() == coracle.SessionLost })
	expect(t, shared.Check())
	equal(t, isFree(ctx, node.Client.Lock("broken-sibling")), false)
	expect(t, own.Release(ctx), coracle.ErrClaimLost)
	eventually(t, "the other lock is free", func() bool { return isFree(ctx, node.Client.Lock("broken-sibling")) })
}
