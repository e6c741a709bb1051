package main

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// load is a set of callers that send orders without pause and without retries.
type load struct {
	isStopped atomic.Bool
	callers   sync.WaitGroup

	mu       sync.Mutex
	served   int
	failures []error
	// tookOrder and pricedForPeer have the IDs of the instances that did so.
	tookOrder, pricedForPeer map[string]bool
}

func startLoad(ctx context.Context, client *http.Client) *load {
	l := &load{tookOrder: map[string]bool{}, pricedForPeer: map[string]bool{}}
	for caller := range 8 {
		l.callers.Go(func() {
			for n := 0; !l.isStopped.Load() && ctx.Err() == nil; n++ {
				item := fmt.Sprintf("item-%d-%d", caller, n)
				response, err := post(ctx, client, "http://web/order", item)
				l.record(item, strings.Fields(response), err)
			}
		})
	}
	return l
}

// record checks a response, which names the instance that took the order, the one that priced it, and the item.
func (l *load) record(item string, response []string, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil && (len(response) != 3 || response[2] != item) {
		err = fmt.Errorf("the response for %s is %q", item, response)
	}
	if err != nil {
		l.failures = append(l.failures, err)
		return
	}
	l.served++
	l.tookOrder[response[0]] = true
	if response[0] != response[1] {
		l.pricedForPeer[response[1]] = true
	}
}

// awaitServedBy waits until both the callers and a peer have discovered each of the instances.
func (l *load) awaitServedBy(ctx context.Context, ids ...string) error {
	isDiscovered := func(id string) bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return l.tookOrder[id] && l.pricedForPeer[id]
	}
	for _, id := range ids {
		for ; !isDiscovered(id); time.Sleep(20 * time.Millisecond) {
			if ctx.Err() != nil {
				return fmt.Errorf("%s received no requests: %w", id, ctx.Err())
			}
		}
	}
	return nil
}

// stop waits for the requests in progress.
func (l *load) stop() (served int, failures []error) {
	l.isStopped.Store(true)
	l.callers.Wait()
	return l.served, l.failures
}
