package programs

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"coracle/tests/etcd/nodes"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
)

// eager returns a client that reconnects immediately, and so reaches its node during shutdown and startup.
func eager(t *testing.T, node *nodes.Node) *clientv3.Client {
	pause := backoff.Config{BaseDelay: 5 * time.Millisecond, Multiplier: 1, MaxDelay: 5 * time.Millisecond}
	client, err := clientv3.New(clientv3.Config{
		Endpoints: []string{node.URL()}, Logger: zap.NewNop(), DialTimeout: nodes.Patience,
		DialOptions: []grpc.DialOption{grpc.WithConnectParams(grpc.ConnectParams{Backoff: pause, MinConnectTimeout: nodes.Patience})},
	})
	must(t, err)
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// concurrently makes count calls from the given number of goroutines, and fails the test if any call fails.
func concurrently(t *testing.T, count, goroutines int, call func(i int) error) {
	t.Helper()
	var group sync.WaitGroup
	failures := make(chan error, count)
	for first := range goroutines {
		group.Go(func() {
			for i := first; i < count; i += goroutines {
				if err := call(i); err != nil {
					failures <- err
				}
			}
		})
	}
	group.Wait()
	if failed := len(failures); failed > 0 {
		t.Fatalf("%d of %d calls failed, the first with: %v", failed, count, <-failures)
	}
}

// The client renews all leases that are due in one burst, with one HTTP/2 frame for each. CORACLE_LEASES sets their number.
func TestTenThousandLeasesOnOneClient(t *testing.T) {
	count, err := strconv.Atoi(os.Getenv("CORACLE_LEASES"))
	if err != nil {
		count = 10_000
	}
	client, ctx := eager(t, nodes.Subject(t, 1, nil).Nodes[0]), t.Context()
	// The client would hide a lost connection. This stream ends with it.
	witness, err := pb.NewLeaseClient(client.ActiveConnection()).LeaseKeepAlive(ctx)
	must(t, err)
	concurrently(t, count, 256, func(i int) error {
		_, err := pb.NewLeaseClient(client.ActiveConnection()).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: int64(i + 1), TTL: 3600})
		return err
	})
	renewals := make([]<-chan *clientv3.LeaseKeepAliveResponse, count)
	for i := range renewals {
		renewals[i], err = client.KeepAlive(ctx, clientv3.LeaseID(i+1))
		must(t, err)
	}
	for _, renewed := range renewals {
		equal(t, nodes.Next(t, "a renewal", renewed).TTL, 3600)
	}
	must(t, witness.Send(&pb.LeaseKeepAliveRequest{ID: 1}))
	_, err = witness.Recv()
	must(t, err)
}

// Sends more puts than a node processes at once. They pile up while the node is paused.
func TestABurstOfPutsIsAcceptedAndEndsNoWatch(t *testing.T) {
	const puts = 6_000
	node, ctx := nodes.Subject(t, 1, nil).Nodes[0], within(t)
	client := node.Client()
	_, err := client.Put(ctx, "k", "v")
	must(t, err)
	node.Signal(syscall.SIGSTOP)
	var started sync.WaitGroup
	started.Add(puts)
	watches := make(chan clientv3.WatchChan, 1)
	go func() {
		started.Wait()
		node.Signal(syscall.SIGCONT)
		watches <- client.Watch(ctx, "k", clientv3.WithRev(2))
	}()
	concurrently(t, puts, puts, func(i int) error {
		started.Done()
		_, err := client.Put(ctx, fmt.Sprint("k", i), "v")
		return err
	})
	equal(t, len(nodes.Next(t, "the first put", <-watches).Events), 1)
}

func TestRestartsEndNoWatchThatRequiresALeader(t *testing.T) {
	t.Parallel()
	cluster := nodes.Subject(t, 3, nil)
	var watches []clientv3.WatchChan
	for _, node := range cluster.Nodes {
		watch := eager(t, node).Watch(clientv3.WithRequireLeader(t.Context()), "k", clientv3.WithRev(2), clientv3.WithCreatedNotify())
		equal(t, nodes.Next(t, "the watch", watch).Created, true)
		watches = append(watches, watch)
	}
	check := func(value string) {
		t.Helper()
		cluster.Revive()
		ctx, cancel := context.WithTimeout(t.Context(), nodes.Patience)
		defer cancel()
		_, err := cluster.Client().Put(ctx, "k", value)
		must(t, err)
		for _, watch := range watches {
			response := nodes.Next(t, "the put "+value, watch)
			must(t, response.Err())
			equal(t, string(response.Events[0].Kv.Value), value)
		}
	}
	cluster.Leader().Stop()
	check("after a stop of the leader")
	cluster.Leader().Kill()
	check("after a crash of the leader")
	early := eager(t, cluster.Nodes[0])
	for _, node := range cluster.Nodes {
		node.Kill()
	}
	// etcd serves no client before it has joined a majority, however long that takes.
	cluster.Nodes[0].Start()
	ctx, cancel := context.WithTimeout(clientv3.WithRequireLeader(t.Context()), 8*time.Second)
	defer cancel()
	for response := range early.Watch(ctx, "k") {
		if ctx.Err() == nil {
			must(t, response.Err())
		}
	}
	check("after a restart of all nodes")
}
