package coraclegrpc_test

import (
	"log/slog"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	coracle "coracle.invalid/client"
	coraclegrpc "coracle.invalid/client/adapters/grpc"
	"coracle.invalid/client/api"
	"coracle.invalid/client/coracletest"
	"coracle.invalid/client/internal/testnode"
)

func TestCallsFollowInstancesAsTheyComeAndGo(t *testing.T) {
	client := coracletest.Start(t).Client
	a := register(t, client, serve(t, "a"))
	conn := dial(t, client, "coracle:///web", roundRobin)
	awaitServers(t, conn, "a")
	b := register(t, client, serve(t, "b"))
	register(t, client, serve(t, "c"))
	awaitServers(t, conn, "a", "b", "c")

	check(t, a.Deregister(t.Context()))
	awaitServers(t, conn, "b", "c")
	check(t, b.SetStatus(api.InstanceStatusCritical))
	awaitServers(t, conn, "c")
	check(t, b.SetStatus(api.InstanceStatusPassing))
	awaitServers(t, conn, "b", "c")
	check(t, client.Service("web").Drain(t.Context(), "c", time.Hour))
	awaitServers(t, conn, "b")
}

func TestCallsFailOrWaitWhileThereIsNoInstance(t *testing.T) {
	client := coracletest.Start(t).Client
	errorLog.clear()
	conn, balanced := dial(t, client, "coracle:///web"), dial(t, client, "coracle:///web", roundRobin)
	for _, name := range []string{"a", "b"} {
		awaitUnavailable(t, conn, "no healthy instance")
		awaitUnavailable(t, balanced, "")
		waiting := make(chan string, 2)
		for _, conn := range []*grpc.ClientConn{conn, balanced} {
			go func() { waiting <- must(call(conn, grpc.WaitForReady(true))) }()
		}
		registration := register(t, client, serve(t, name))
		if first, second := <-waiting, <-waiting; first != name || second != name {
			t.Fatalf("the waiting calls reached %q and %q, want %q", first, second, name)
		}
		check(t, registration.Deregister(t.Context()))
	}
	errorLog.await(t, "resolving coracle:///web: the service has no healthy instance")
}

func TestPickFirstSpreadsConnectionsOverTheInstances(t *testing.T) {
	client := coracletest.Start(t).Client
	register(t, client, serve(t, "a"))
	register(t, client, serve(t, "b"))
	reached := map[string]int{}
	for range 40 {
		conn := dial(t, client, "coracle:///web")
		reached[must(call(conn))]++
		conn.Close()
	}
	if len(reached) != 2 {
		t.Fatalf("the connections reached %v", reached)
	}
}

func TestCallsContinueThroughAnOutageAndFollowChangesAfterIt(t *testing.T) {
	node, clientLog := testnode.Start(t), &transcript{}
	servers := node.Connect(t, coracle.Config{})
	callers := node.Connect(t, coracle.Config{Timeout: time.Second, Logger: slog.New(slog.NewTextHandler(clientLog, nil))})
	a := register(t, servers, serve(t, "a"))
	register(t, servers, serve(t, "b"))
	conn := dial(t, callers, "coracle:///web", roundRobin)
	must(call(conn, grpc.WaitForReady(true)))
	awaitServers(t, conn, "a", "b")

	node.Kill()
	clientLog.await(t, "a local copy cannot be updated")
	awaitServers(t, conn, "a", "b")
	late := dial(t, callers, "coracle:///web")
	awaitUnavailable(t, late, node.URL)

	check(t, node.Restart())
	register(t, servers, serve(t, "c"))
	check(t, a.Deregister(t.Context()))
	awaitServers(t, conn, "b", "c")
	must(call(late, grpc.WaitForReady(true)))
}

// startWithoutPermission registers the instance a. The caller may not read it until allow replaces the caller's rule.
func startWithoutPermission(t *testing.T) (admin, caller *coracle.Client, allow func(rule string)) {
	tokenFile := filepath.Join(t.TempDir(), "token")
	node := testnode.Start(t, "--admin-token-file", tokenFile)
	admin = node.Connect(t, coracle.Config{TokenFile: tokenFile})
	testnode.Eventually(t, "authentication is enabled", func() bool {
		_, err := admin.API().AuthMe(t.Context(), nil)
		return err == nil
	})
	allow = func(rule string) {
		must(admin.API().AuthRolesPut(t.Context(), "caller", api.RoleConfig{Allow: []string{rule}}, nil))
	}
	allow("read services/other")
	token := must(admin.API().AuthTokensPut(t.Context(), "caller", api.TokenConfig{Roles: []string{"caller"}}, nil))
	register(t, admin, serve(t, "a"))
	return admin, node.Connect(t, coracle.Config{Token: token.Token}), allow
}

func TestResolutionResumesWhenAMissingOrRevokedPermissionIsGranted(t *testing.T) {
	admin, caller, allow := startWithoutPermission(t)
	conn := dial(t, caller, "coracle:///web", roundRobin)
	awaitUnavailable(t, conn, "")
	errorLog.await(t, "permission_denied")

	allow("read services/web")
	must(call(conn, grpc.WaitForReady(true)))

	errorLog.clear()
	allow("read services/other")
	errorLog.await(t, "permission_denied")
	register(t, admin, serve(t, "b"))
	awaitServers(t, conn, "a")
	allow("read services/web")
	awaitServers(t, conn, "a", "b")
}

func TestTheRetryDelayStartsOverAfterASuccess(t *testing.T) {
	_, caller, allow := startWithoutPermission(t)
	delays, elapsed := make(chan time.Duration, 1), make(chan time.Time)
	builder := coraclegrpc.NewBuilderWithTimer(caller, func(delay time.Duration) <-chan time.Time {
		delays <- delay
		return elapsed
	})
	// gRPC uses the first builder of a scheme.
	conn := dial(t, caller, "coracle:///web", grpc.WithResolvers(builder))
	conn.Connect()
	for <-delays < 2*time.Second {
		elapsed <- time.Time{}
	}
	allow("read services/web")
	elapsed <- time.Time{}
	must(call(conn, grpc.WaitForReady(true)))
	allow("read services/other")
	if delay := <-delays; delay > 250*time.Millisecond {
		t.Fatalf("the first delay after a success is %v", delay)
	}
}

func TestCallsKeepTheirInstancesWhenTheClientIsClosed(t *testing.T) {
	node := coracletest.Start(t)
	register(t, node.Client, serve(t, "a"))
	client := must(coracle.New(coracle.Config{URLs: []string{node.URL}}))
	conn := dial(t, client, "coracle:///web", roundRobin)
	awaitServers(t, conn, "a")
	check(t, client.Close())
	errorLog.await(t, "the client is closed")
	awaitServers(t, conn, "a")
}

func TestAnIdleOrClosedConnectionStopsFollowing(t *testing.T) {
	client := coracletest.Start(t).Client
	isStopped := func() bool {
		stacks := make([]byte, 1<<20)
		return !strings.Contains(string(stacks[:runtime.Stack(stacks, true)]), "client.(*Resolver).follow")
	}
	a := register(t, client, serve(t, "a"))
	conn := dial(t, client, "coracle:///web")
	awaitServers(t, conn, "a")
	if isStopped() {
		t.Fatal("the stacks do not show the resolver")
	}
	conn.Close()
	testnode.Eventually(t, "the closed connection has no resolver", isStopped)

	conn = dial(t, client, "coracle:///web", grpc.WithIdleTimeout(100*time.Millisecond))
	awaitServers(t, conn, "a")
	testnode.Eventually(t, "the connection is idle", func() bool { return conn.GetState() == connectivity.Idle && isStopped() })
	register(t, client, serve(t, "b"))
	check(t, a.Deregister(t.Context()))
	awaitServers(t, conn, "b")
}
