package programs

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"coracle/tests/etcd/nodes"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/encoding/gzip"
)

func TestWatchesResumeWithoutGapOrRepeat(t *testing.T) {
	t.Parallel()
	cluster, ctx := nodes.Subject(t, 3, nil), within(t)
	var watches []clientv3.WatchChan
	// One client per node, so that one loses its node for a while, and one client that can fail over.
	for _, client := range []*clientv3.Client{cluster.Nodes[0].Client(), cluster.Nodes[1].Client(), cluster.Nodes[2].Client(), cluster.Client()} {
		watch := client.Watch(ctx, "k/", clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithCreatedNotify())
		equal(t, nodes.Next(t, "the watch", watch).Created, true)
		watches = append(watches, watch)
	}
	var answered sync.Map
	var steps []func(context.Context) error
	for i := range 3 {
		client, count := cluster.Client(), 0
		steps = append(steps, func(ctx context.Context) error {
			count++
			value := fmt.Sprint(i, "-", count)
			put, err := client.Put(ctx, fmt.Sprint("k/", count%4), value)
			if err == nil {
				answered.Store(put.Header.Revision, value)
			}
			return err
		})
	}
	for range 2 {
		across(t, cluster, steps...)
		cluster.Revive()
	}
	last, err := cluster.Client().Put(ctx, "k/last", "")
	must(t, err)
	for _, watch := range watches {
		values := map[string]string{}
		for revision := int64(1); revision < last.Header.Revision; {
			told := nodes.Next(t, "events", watch)
			must(t, told.Err())
			for _, event := range told.Events {
				revision++
				equal(t, event.Kv.ModRevision, revision)
				equal(t, string(event.PrevKv.GetValue()), values[string(event.Kv.Key)])
				values[string(event.Kv.Key)] = string(event.Kv.Value)
				if value, known := answered.Load(revision); known {
					equal(t, string(event.Kv.Value), value.(string))
				}
			}
		}
	}
}

func TestWithoutALeader(t *testing.T) {
	t.Parallel()
	cluster, ctx := nodes.Subject(t, 3, nil), within(t)
	followers := cluster.Followers()
	client, strict := followers[0].Client(), clientv3.WithRequireLeader(ctx)
	_, err := client.Put(ctx, "k", "1")
	must(t, err)
	needsOne, patient := client.Watch(strict, "k", clientv3.WithRev(2)), client.Watch(ctx, "k", clientv3.WithRev(2))
	equal(t, len(nodes.Next(t, "the put", needsOne).Events), 1)
	equal(t, len(nodes.Next(t, "the put", patient).Events), 1)
	renewals, err := pb.NewLeaseClient(client.ActiveConnection()).LeaseKeepAlive(strict)
	must(t, err)
	must(t, renewals.Send(&pb.LeaseKeepAliveRequest{ID: 1}))
	_, err = renewals.Recv()
	must(t, err)

	cluster.Leader().Kill()
	followers[1].Kill()

	_, err = renewals.Recv()
	// Coracle ends the stream earlier than etcd, with an error on which clients reconnect.
	if strings.Contains(fmt.Sprint(err), "Unavailable desc = coracle: waiting for a leader") {
		renewals, err = pb.NewLeaseClient(client.ActiveConnection()).LeaseKeepAlive(strict)
		must(t, err)
		_, err = renewals.Recv()
	}
	equal(t, rpctypes.Error(err), rpctypes.ErrNoLeader)

	ended := nodes.Next(t, "the end of the watch", needsOne)
	equal(t, ended.Err(), rpctypes.ErrNoLeader)
	refused := nodes.Next(t, "the refusal of a new watch", client.Watch(strict, "k"))
	equal(t, refused.Err(), rpctypes.ErrNoLeader)
	_, err = pb.NewKVClient(client.ActiveConnection()).Put(strict, &pb.PutRequest{Key: []byte("k")})
	equal(t, rpctypes.Error(err), rpctypes.ErrNoLeader)
	stale, err := client.Get(ctx, "k", clientv3.WithSerializable())
	must(t, err)
	equal(t, string(stale.Kvs[0].Value), "1")
	status, err := client.Status(ctx, followers[0].URL())
	must(t, err)
	equal(t, fmt.Sprint(status.Leader, status.Errors), "0 [etcdserver: no leader]")
	members, err := client.MemberList(ctx, clientv3.WithSerializable())
	must(t, err)
	equal(t, len(members.Members), 3)

	cluster.Revive()
	_, err = client.Put(ctx, "k", "2")
	must(t, err)
	equal(t, string(nodes.Next(t, "the next put", patient).Events[0].Kv.Value), "2")
}

func TestALeaseEndsAtTheNextLeaderUnlessItIsKeptAlive(t *testing.T) {
	t.Parallel()
	cluster, ctx := nodes.Subject(t, 3, nil), within(t)
	client := cluster.Client()
	for _, key := range []string{"k/kept", "k/left"} {
		lease, err := client.Grant(ctx, 15)
		must(t, err)
		_, err = client.Put(ctx, key, "", clientv3.WithLease(lease.ID))
		must(t, err)
		if key == "k/kept" {
			_, err = client.KeepAlive(ctx, lease.ID)
			must(t, err)
		}
	}
	cluster.KillLeader()
	awaitKeys(t, client, "k/left", 0)
	awaitKeys(t, client, "k/kept", 1)
}

// jetcd opens a stream for each watch.
func TestHundredsOfStreamsOnOneConnection(t *testing.T) {
	t.Parallel()
	cluster, ctx := nodes.Subject(t, 3, nil), within(t)
	client := cluster.Followers()[0].Client()
	streams := make([]pb.Watch_WatchClient, 600)
	resets := make([]context.CancelFunc, len(streams))
	for i := range streams {
		own, reset := context.WithCancel(ctx)
		stream, err := pb.NewWatchClient(client.ActiveConnection()).Watch(own)
		streams[i], resets[i] = stream, reset
		must(t, err)
		create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("k")}}
		must(t, stream.Send(&pb.WatchRequest{RequestUnion: create}))
		created, err := stream.Recv()
		must(t, err)
		equal(t, created.Created, true)
	}
	for round := range 2 {
		_, err := client.Put(ctx, "k", strconv.Itoa(round))
		must(t, err)
		for _, stream := range streams {
			told, err := stream.Recv()
			must(t, err)
			equal(t, string(told.Events[0].Kv.Value), strconv.Itoa(round))
		}
		if round == 0 {
			// So many resets at once must not look like an attack.
			for _, reset := range resets[100:] {
				reset()
			}
			streams = streams[:100]
			cluster.KillLeader()
		}
	}
}

// Uses the authority format of etcd 3.4 and 3.5.0 clients. Timeout headers sometimes evict it from the HPACK table.
func TestOddAuthoritiesAndGzip(t *testing.T) {
	t.Parallel()
	address, ctx := nodes.Subject(t, 1, nil).Nodes[0].EtcdAddress, within(t)
	for _, authority := range []string{"http://" + address, "#initially=[" + address + ";" + address + "]"} {
		connection, err := grpc.NewClient(address, grpc.WithAuthority(authority), grpc.WithTransportCredentials(insecure.NewCredentials()))
		must(t, err)
		kv := pb.NewKVClient(connection)
		_, err = kv.Put(ctx, &pb.PutRequest{Key: []byte("k"), Value: []byte(authority)}, grpc.UseCompressor(gzip.Name))
		must(t, err)
		for i := range 300 {
			own, cancel := context.WithTimeout(ctx, 20*time.Second+time.Duration(i)*time.Millisecond)
			got, err := kv.Range(own, &pb.RangeRequest{Key: []byte("k")})
			cancel()
			must(t, err)
			equal(t, string(got.Kvs[0].Value), authority)
		}
		must(t, connection.Close())
	}
}

func TestTLS(t *testing.T) {
	t.Parallel()
	certificates := nodes.NewCertificates(t)
	cluster, ctx := nodes.Subject(t, 3, certificates), within(t)
	watch := cluster.Client().Watch(ctx, "k", clientv3.WithRev(2))
	cluster.KillLeader()
	survivor := cluster.Leader()
	trust, show := " --cacert "+certificates.Authority, " --cert "+certificates.Cert+" --key "+certificates.Key
	for _, url := range []string{survivor.URL(), "https://" + survivor.EtcdAddress} {
		ctl := etcdctlAt(t, url)
		ctl.fails("put k stranger --dial-timeout 1s --command-timeout 1s"+trust, "Error")
		equal(t, ctl.run("put k known"+trust+show), "OK")
		equal(t, string(nodes.Next(t, "the put", watch).Events[0].Kv.Value), "known")
		contains(t, ctl.run("member list"+trust+show), "https://")
	}
}
