package programs

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"coracle/tests/etcd/nodes"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
)

func session(t *testing.T, client *clientv3.Client) *concurrency.Session {
	s, err := concurrency.NewSession(client, concurrency.WithTTL(120))
	must(t, err)
	return s
}

func awaitKeys(t *testing.T, client *clientv3.Client, prefix string, count int64) {
	t.Helper()
	nodes.Until(t, fmt.Sprint(count, " keys are in ", prefix), func(ctx context.Context) error {
		got, err := client.Get(ctx, prefix, clientv3.WithPrefix())
		if err == nil && got.Count != count {
			return fmt.Errorf("there are %v", got.Kvs)
		}
		return err
	})
}

// across lets workers repeat a step while the leader is killed, until each has succeeded often before and after.
// A step may fail, because requests to the killed leader get no response.
func across(t *testing.T, cluster *nodes.Cluster, steps ...func(context.Context) error) {
	ctx, stop := context.WithCancel(t.Context())
	var workers sync.WaitGroup
	defer workers.Wait()
	defer stop()
	done, failed := make([]atomic.Int64, len(steps)), make([]atomic.Value, len(steps))
	for i, step := range steps {
		workers.Go(func() {
			for ctx.Err() == nil {
				if err := step(ctx); err == nil {
					done[i].Add(1)
				} else {
					failed[i].Store(err.Error())
				}
			}
		})
	}
	allGoOn := func() {
		for i := range done {
			done[i].Store(0)
		}
		for goal := range int64(10) {
			for i := range done {
				nodes.Until(t, fmt.Sprint("worker ", i, " goes on"), func(context.Context) error {
					if count := done[i].Load(); count <= goal {
						return fmt.Errorf("%d steps, and the last error was %v", count, failed[i].Load())
					}
					return nil
				})
			}
		}
	}
	allGoOn()
	cluster.KillLeader()
	allGoOn()
}

func TestMutexAndTheServersLockExcludeEachOther(t *testing.T) {
	t.Parallel()
	cluster := nodes.Subject(t, 3, nil)
	var inside atomic.Int64
	var steps []func(context.Context) error
	for i := range 6 {
		client := cluster.Client()
		s := session(t, client)
		acquire := concurrency.NewMutex(s, "door").Lock
		if i%2 == 1 {
			acquire = func(ctx context.Context) error {
				request := &v3lockpb.LockRequest{Name: []byte("door"), Lease: int64(s.Lease())}
				_, err := v3lockpb.NewLockClient(client.ActiveConnection()).Lock(ctx, request)
				return err
			}
		}
		key := fmt.Sprintf("door/%x", s.Lease())
		steps = append(steps, func(ctx context.Context) error {
			if err := acquire(ctx); err != nil {
				return err
			}
			if inside.Add(1) != 1 {
				t.Errorf("worker %d is not alone", i)
			}
			if first, err := client.Get(ctx, "door/", clientv3.WithFirstCreate()...); err == nil {
				if len(first.Kvs) == 0 || string(first.Kvs[0].Key) != key {
					t.Errorf("%s has the lock, but first in the line is %v", key, first.Kvs)
				}
			}
			inside.Add(-1)
			// Retry while the outcome of the unlock is unknown.
			for ctx.Err() == nil {
				if _, err := v3lockpb.NewLockClient(client.ActiveConnection()).Unlock(ctx, &v3lockpb.UnlockRequest{Key: []byte(key)}); err == nil {
					break
				}
			}
			return nil
		})
	}
	across(t, cluster, steps...)
}

func TestAWaiterThatDisconnectsLeavesTheLine(t *testing.T) {
	t.Parallel()
	cluster, ctx := nodes.Subject(t, 3, nil), within(t)
	client := cluster.Client()
	holder := concurrency.NewMutex(session(t, client), "door")
	must(t, holder.Lock(ctx))
	equal(t, concurrency.NewMutex(session(t, client), "door").TryLock(ctx), concurrency.ErrLocked)
	followers := cluster.Followers()
	granted := make(chan string, 2)
	var waiters []*clientv3.Client
	for i, node := range followers {
		waiter, request := node.Client(), &v3lockpb.LockRequest{Name: []byte("door"), Lease: int64(session(t, client).Lease())}
		go func() {
			if _, err := v3lockpb.NewLockClient(waiter.ActiveConnection()).Lock(ctx, request); err == nil {
				granted <- node.Name
			}
		}()
		awaitKeys(t, client, "door/", int64(2+i))
		waiters = append(waiters, waiter)
	}
	cluster.KillLeader()
	_ = waiters[0].Close()
	awaitKeys(t, client, "door/", 2)
	equal(t, len(granted), 0)
	must(t, holder.Unlock(ctx))
	equal(t, nodes.Next(t, "the grant", granted), followers[1].Name)
}

func TestElectionsOfClientAndServerAreOne(t *testing.T) {
	t.Parallel()
	cluster, ctx := nodes.Subject(t, 3, nil), within(t)
	client, name := cluster.Client(), []byte("chief")
	server := v3electionpb.NewElectionClient(cluster.Followers()[0].Client().ActiveConnection())
	first := concurrency.NewElection(session(t, client), "chief")
	must(t, first.Campaign(ctx, "one"))
	seenByClient := concurrency.NewElection(session(t, client), "chief").Observe(ctx)
	seenByServer, err := server.Observe(ctx, &v3electionpb.LeaderRequest{Name: name})
	must(t, err)
	bothSee := func(value string) {
		t.Helper()
		equal(t, string(nodes.Next(t, "the leader", seenByClient).Kvs[0].Value), value)
		seen, err := seenByServer.Recv()
		must(t, err)
		equal(t, string(seen.Kv.Value), value)
	}
	bothSee("one")
	second, won := session(t, client), make(chan error, 1)
	go func() {
		_, err := server.Campaign(ctx, &v3electionpb.CampaignRequest{Name: name, Lease: int64(second.Lease()), Value: []byte("two")})
		won <- err
	}()
	awaitKeys(t, client, "chief/", 2)

	cluster.KillLeader()

	must(t, first.Proclaim(ctx, "still one"))
	bothSee("still one")
	equal(t, len(won), 0)
	must(t, first.Resign(ctx))
	must(t, nodes.Next(t, "the win", won))
	bothSee("two")
	must(t, second.Close())
	_, err = first.Leader(ctx)
	equal(t, err, concurrency.ErrElectionNoLeader)
}

func TestTransfersBySTMKeepTheSum(t *testing.T) {
	t.Parallel()
	cluster := nodes.Subject(t, 3, nil)
	balance := func(text string) int {
		number, _ := strconv.Atoi(text)
		return number
	}
	var steps []func(context.Context) error
	for i, isolation := range []concurrency.Isolation{concurrency.SerializableSnapshot, concurrency.Serializable, concurrency.RepeatableReads} {
		client, from, to := cluster.Client(), fmt.Sprint("account/", i), fmt.Sprint("account/", (i+1)%3)
		steps = append(steps, func(ctx context.Context) error {
			_, err := concurrency.NewSTM(client, func(stm concurrency.STM) error {
				stm.Put(from, strconv.Itoa(balance(stm.Get(from))-(i+1)))
				stm.Put(to, strconv.Itoa(balance(stm.Get(to))+(i+1)))
				return nil
			}, concurrency.WithIsolation(isolation), concurrency.WithAbortContext(ctx))
			// Without a pause the quickest would always win.
			time.Sleep(rand.N(50 * time.Millisecond))
			return err
		})
	}
	across(t, cluster, steps...)
	client := cluster.Client()
	now, err := client.Get(within(t), "account/")
	must(t, err)
	for revision := range now.Header.Revision {
		accounts, err := client.Get(within(t), "account/", clientv3.WithPrefix(), clientv3.WithRev(revision+1))
		must(t, err)
		sum := 0
		for _, account := range accounts.Kvs {
			sum += balance(string(account.Value))
		}
		equal(t, sum, 0)
	}
}
