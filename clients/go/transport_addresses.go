package coracle

import (
	"cmp"
	"context"
	"net"
	"slices"
	"sync"
	"time"
)

// fallbackDelay is how long a connection to one address may take before the next address is tried as well.
const fallbackDelay = 300 * time.Millisecond

// addressBook keeps the addresses of each host name in the order in which they were first seen. Name servers shuffle
// their records, but a position must keep its meaning.
type addressBook struct {
	mu    sync.Mutex
	known map[string][]string
}

// update replaces the addresses of host, and returns them in the book's order.
func (b *addressBook) update(host string, found []string) []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	var ordered []string
	for _, address := range slices.Concat(b.known[host], found) {
		if slices.Contains(found, address) && !slices.Contains(ordered, address) {
			ordered = append(ordered, address)
		}
	}

	if b.known == nil {
		b.known = map[string][]string{}
	}
	b.known[host] = ordered
	return ordered
}

// dial resolves a host name, and tries its addresses in turn, beginning with the one at position first.
func (b *addressBook) dial(ctx context.Context, target string, first int64) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	host, port, err := net.SplitHostPort(target)
	if err != nil {
		return nil, err
	}
	found, err := net.DefaultResolver.LookupHost(ctx, host)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}

	addresses := b.update(host, found)
	skipped := first % int64(max(len(addresses), 1))
	return dialInTurn(ctx, slices.Concat(addresses[skipped:], addresses[:skipped]), port)
}

// dialInTurn returns the first connection that opens. The caller must then cancel ctx, which ends the others.
func dialInTurn(ctx context.Context, addresses []string, port string) (net.Conn, error) {
	opened := make(chan net.Conn)
	failures := make(chan error, len(addresses))
	try := func(address string) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(address, port))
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
