package coraclegrpc_test

import (
	"context"
	"io"
	"maps"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/grpclog"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	coracle "coracle.invalid/client"
	coraclegrpc "coracle.invalid/client/adapters/grpc"
	"coracle.invalid/client/internal/testnode"
)

var roundRobin = grpc.WithDefaultServiceConfig(`{"loadBalancingConfig":[{"round_robin":{}}]}`)

// errorLog has what gRPC prints by default.
var errorLog transcript

func TestMain(m *testing.M) {
	grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, &errorLog))
	os.Exit(m.Run())
}

type transcript struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *transcript) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(line)
}

func (l *transcript) clear() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.text.Reset()
}

func (l *transcript) await(t *testing.T, text string) {
	t.Helper()
	testnode.Eventually(t, "the log has "+text, func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return strings.Contains(l.text.String(), text)
	})
}

// serve starts a server that puts its name into each response. It runs until the test ends, so that only the resolver
// can make calls leave it.
func serve(t *testing.T, name string) coracle.Instance {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	server := grpc.NewServer(grpc.UnaryInterceptor(
		func(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
			if err := grpc.SetHeader(ctx, metadata.Pairs("server", name)); err != nil {
				return nil, err
			}
			return handle(ctx, request)
		}))
	healthpb.RegisterHealthServer(server, health.NewServer())
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	return coracle.Instance{ID: name, Address: "127.0.0.1", Port: listener.Addr().(*net.TCPAddr).Port}
}

func register(t *testing.T, client *coracle.Client, instance coracle.Instance) *coracle.Registration {
	return must(client.Service("web").Register(t.Context(), instance, coracle.Linger(0)))
}

func dial(t *testing.T, client *coracle.Client, target string, options ...grpc.DialOption) *grpc.ClientConn {
	conn := must(grpc.NewClient(target, append(options, grpc.WithResolvers(coraclegrpc.NewBuilder(client)),
		grpc.WithTransportCredentials(insecure.NewCredentials()))...))
	t.Cleanup(func() { conn.Close() })
	return conn
}

// call returns the name of the server that responded.
func call(conn *grpc.ClientConn, options ...grpc.CallOption) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), testnode.Patience)
	defer cancel()
	var header metadata.MD
	_, err := healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{}, append(options, grpc.Header(&header))...)
	return strings.Join(header["server"], ""), err
}

// awaitServers waits until a series of calls reaches exactly the given servers. No call may fail meanwhile.
func awaitServers(t *testing.T, conn *grpc.ClientConn, names ...string) {
	t.Helper()
	testnode.Eventually(t, "calls reach "+strings.Join(names, " and "), func() bool {
		reached := map[string]bool{}
		for range 20 {
			name, err := call(conn)
			check(t, err)
			reached[name] = true
		}
		return slices.Equal(slices.Sorted(maps.Keys(reached)), names)
	})
}

func awaitUnavailable(t *testing.T, conn *grpc.ClientConn, cause string) {
	t.Helper()
	testnode.Eventually(t, "a call fails with "+cause, func() bool {
		_, err := call(conn)
		return status.Code(err) == codes.Unavailable && strings.Contains(err.Error(), cause)
	})
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
