package coracle

import (
	"cmp"
	"context"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// fallbackDelay is how long a connection to one address may take before the next address is tried as well.
const fallbackDelay = 300 * time.Millisecond

// addressBook keeps the addresses of each host name in the order in which they were first seen. Name servers shuffle
// their records, but a position must keep its meaning.
type addressBook struct {
	// resolver is nil, except in tests.
	resolver *net.Resolver

	mu    sync.Mutex
	known map[string][]string
	// most is the greatest number of addresses that a name has had.
	most atomic.Int64
}

// update replaces the addresses of a host and port, and returns them in the book's order.
func (b *addressBook) update(target string, found []string) []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	var ordered []string
	for _, address := range slices.Concat(b.known[target], found) {
		if slices.Contains(found, address) && !slices.Contains(ordered, address) {
			ordered = append(ordered, address)
		}
	}

	if b.known == nil {
		b.known = map[string][]string{}
	}
	b.known[target] = ordered
	b.most.Store(max(b.most.Load(), int64(len(ordered))))
	return ordered
}

// dial resolves a host name, and tries its addresses in turn, beginning with the one at position. It then moves position
// to the address that has connected.
func (b *addressBook) dial(ctx context.Context, target string, position *atomic.Int64) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	host, port, err := net.SplitHostPort(target)
	if err != nil {
		return nil, err
	}
	// Unlike LookupHost, this merges concurrent lookups.
	records, err := cmp.Or(b.resolver, net.DefaultResolver).LookupIPAddr(ctx, host)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}

	var found []string
	for _, record := range records {
		found = append(found, net.JoinHostPort(record.String(), port))
	}
	addresses := b.update(target, found)
	first := position.Load()
	skipped := first % int64(max(len(addresses), 1))
	conn, err := dialInTurn(ctx, slices.Concat(addresses[skipped:], addresses[:skipped]))
	if err == nil {
		position.CompareAndSwap(first, int64(max(slices.Index(addresses, conn.RemoteAddr().String()), 0)))
	}
	return conn, err
}

// dialInTurn returns the first connection that opens. The caller must then cancel ctx, which ends the others.
func dialInTurn(ctx context.Context, addresses []string) (net.Conn, error) {
	opened := make(chan net.Conn)
	failures := make(chan error, len(addresses))
	try := func(address string) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if err != nil {
			failures <- err
			return
		}
		select {
		case opened <- conn:
		case <-ctx.Done():
			conn.Close()
			failures <- ctx.Err()
		}
	}

	var firstErr error
	for left := len(addresses); left > 0; {
		if len(addresses) > 0 {
			go try(addresses[0])
			addresses = addresses[1:]
		}
		select {
		case conn := <-opened:
			return conn, nil
		case err := <-failures:
			firstErr = cmp.Or(firstErr, err)
			left--
		case <-time.After(fallbackDelay):
		}
	}
	return nil, firstErr
}
