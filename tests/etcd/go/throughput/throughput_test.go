// Package throughput compares Coracle with etcd through etcd's own Go client, with the defaults of both servers.
package throughput

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"coracle/tests/etcd/nodes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	workers = 64
	keys    = 10_000
	rounds  = 5
	round   = 3 * time.Second
)

var value = strings.Repeat("x", 256)

type operation func(ctx context.Context, client *clientv3.Client, key string) error

func put(ctx context.Context, client *clientv3.Client, key string) error {
	_, err := client.Put(ctx, key, value)
	return err
}

func get(ctx context.Context, client *clientv3.Client, key string) error {
	response, err := client.Get(ctx, key)
	if err == nil && (len(response.Kvs) != 1 || string(response.Kvs[0].Value) != value) {
		return fmt.Errorf("wrong value of %s", key)
	}
	return err
}

func transaction(ctx context.Context, client *clientv3.Client, key string) error {
	exists := clientv3.Compare(clientv3.ModRevision(key), ">", 0)
	response, err := client.Txn(ctx).If(exists).Then(clientv3.OpPut(key, value)).Else(clientv3.OpGet(key)).Commit()
	if err == nil && !response.Succeeded {
		return fmt.Errorf("%s does not exist", key)
	}
	return err
}

// BenchmarkRatio reports Coracle's throughput divided by etcd's, in alternating rounds. Run it with -benchtime 1x.
func BenchmarkRatio(b *testing.B) {
	coracle, etcd := filled(b, nodes.Subject(b, 3, nil)), filled(b, nodes.EtcdCluster(b, 3))
	for _, workload := range []struct {
		name string
		call operation
	}{{"put", put}, {"get", get}, {"transaction", transaction}} {
		b.Run(workload.name, func(b *testing.B) {
			var ratios []float64
			for range rounds {
				ratios = append(ratios, rate(b, coracle, workload.call)/rate(b, etcd, workload.call))
			}
			slices.Sort(ratios)
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(ratios[0], "min")
			b.ReportMetric(ratios[rounds/2], "median")
			b.ReportMetric(ratios[rounds-1], "max")
		})
	}
}

// filled returns one client of all nodes, after it has written every key.
func filled(b *testing.B, cluster *nodes.Cluster) *clientv3.Client {
	client := cluster.Client()
	var next atomic.Int64
	inParallel(b, func() (bool, error) {
		number := int(next.Add(1) - 1)
		return number < keys, put(b.Context(), client, key(number%keys))
	})
	return client
}

// rate returns the calls per second during one round.
func rate(b *testing.B, client *clientv3.Client, call operation) float64 {
	var calls atomic.Int64
	began := time.Now()
	inParallel(b, func() (bool, error) {
		calls.Add(1)
		return time.Since(began) < round, call(b.Context(), client, key(rand.IntN(keys)))
	})
	return float64(calls.Load()) / time.Since(began).Seconds()
}

// inParallel repeats step on every worker until it returns false or an error.
func inParallel(b *testing.B, step func() (bool, error)) {
	var group sync.WaitGroup
	for range workers {
		group.Go(func() {
			for more := true; more; {
				var err error
				if more, err = step(); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	group.Wait()
}

func key(number int) string { return fmt.Sprintf("key/%05d", number) }
