// Command benchmark measures the client's CPU use, and its lock rate beside etcd's client. It needs a Unix system.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/coracletest"
)

const pairs = 5

func main() {
	if os.Getenv("CORACLE_ETCD_BIN") == "" {
		log.Fatal("set CORACLE_ETCD_BIN to the etcd server")
	}
	server, err := coracletest.New()
	if err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	err = errors.Join(callCost(ctx, server), lockRate(ctx, server.Client), holdingCost(ctx, server.Client), server.Close())
	if err != nil {
		log.Fatal(err)
	}
}

// cpuTime returns the user and system time of this process, which excludes the servers.
func cpuTime() time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		log.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// compare measures two things in alternating order after a warm-up, and prints the medians.
func compare(title, unit string, names [2]string, measures [2]func() (float64, error)) error {
	var results [3][]float64
	for pair := range pairs + 1 {
		var values [2]float64
		for _, side := range []int{pair % 2, 1 - pair%2} {
			var err error
			if values[side], err = measures[side](); err != nil {
				return err
			}
		}
		for i, value := range []float64{values[0], values[1], values[0] / values[1]} {
			if pair > 0 {
				results[i] = append(results[i], value)
			}
		}
	}
	for _, values := range results {
		slices.Sort(values)
	}
	fmt.Printf("%s: %s %.0f %s, %s %.0f %s, ratio %.2f (%.2f to %.2f in %d pairs)\n", title, names[0], results[0][pairs/2], unit,
		names[1], results[1][pairs/2], unit, results[2][pairs/2], results[2][0], results[2][pairs-1], pairs)
	return nil
}

func callCost(ctx context.Context, server *coracletest.Server) error {
	if _, err := server.Client.KV().Put(ctx, "color", coracle.Text("blue")); err != nil {
		return err
	}
	perCall := func(call func() error) func() (float64, error) {
		return func() (float64, error) {
			const calls = 2000
			before := cpuTime()
			for range calls {
				if err := call(); err != nil {
					return 0, err
				}
			}
			return float64((cpuTime() - before).Microseconds()) / calls, nil
		}
	}
	client := perCall(func() error {
		_, err := server.Client.KV().Get(ctx, "color")
		return err
	})
	bare := perCall(func() error {
		response, err := http.Get(server.URL + "/v1/kv/color?format=json")
		if err != nil {
			return err
		}
		defer response.Body.Close()
		_, err = io.ReadAll(response.Body)
		return err
	})
	return compare("CPU per GET", "µs", [2]string{"client", "net/http"}, [2]func() (float64, error){client, bare})
}

// holdingCost measures two renewal periods. Each lock has its own session, and is watched for its loss as under Run.
func holdingCost(ctx context.Context, client *coracle.Client) error {
	const workers, each, period = 20, 50, 10 * time.Second
	claims, failures := make([]*coracle.Claim, workers*each), make([]error, workers*each)
	var acquiring sync.WaitGroup
	for worker := range workers {
		acquiring.Add(1)
		go func() {
			defer acquiring.Done()
			for i := worker * each; i < (worker+1)*each; i++ {
				if claims[i], failures[i] = client.Lock(fmt.Sprint("held-", i)).Acquire(ctx); failures[i] == nil {
					claims[i].Context()
				}
			}
		}()
	}
	acquiring.Wait()
	if err := errors.Join(failures...); err != nil {
		return err
	}
	time.Sleep(3 * time.Second)
	before := cpuTime()
	time.Sleep(period)
	used := cpuTime() - before
	for _, claim := range claims {
		if err := errors.Join(claim.Check(), claim.Release(ctx)); err != nil {
			return err
		}
	}
	fmt.Printf("Holding %d locks with a 15 s TTL: %.1f %% of a core\n", len(claims), 100*used.Seconds()/period.Seconds())
	return nil
}
