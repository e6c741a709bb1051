// Package configuration starts etcd and `coracle etcd` with the same configuration, and compares who can connect and
// where the data goes.
package configuration

import (
	"cmp"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"

	"coracle/tests/etcd/nodes"
)

func number(t *testing.T, variable string) uint64 {
	value, err := strconv.ParseUint(cmp.Or(os.Getenv(variable), "1"), 10, 64)
	nodes.Must(t, err)
	return value
}

// observe returns the behavior of a server, which is empty if it does not start.
func observe(s *server) []string {
	defer s.stop()
	if !s.serves() {
		return nil
	}
	return s.behavior()
}

func without(all, others []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(one string) bool { return slices.Contains(others, one) })
}

func TestGeneratedConfigurations(t *testing.T) {
	credentials, seed := newCredentials(t), number(t, "CORACLE_SEED")
	var ran, served atomic.Int64
	t.Cleanup(func() {
		if t.Logf("CORACLE_SEED=%d: clients connected in %d of %d", seed, served.Load(), ran.Load()); served.Load() < ran.Load()/2 {
			t.Error("too few configurations start to compare anything")
		}
	})
	for index := range 60 * number(t, "CORACLE_LONG") {
		t.Run(strconv.FormatUint(index, 10), func(t *testing.T) {
			t.Parallel()
			g := generator{Rand: rand.New(rand.NewPCG(seed, index)), setup: newSetup(t, credentials)}
			g.generate()
			t.Logf("flags: %q\nvariables: %q\nfiles: %q", g.flags, g.variables, g.files)
			etcd := observe(g.start(t, true))
			coracle := observe(g.start(t, false))
			if ran.Add(1); len(coracle) > 1 {
				served.Add(1)
			}
			if more := without(coracle, etcd); len(more) > 0 {
				t.Errorf("only with Coracle: %q", more)
			}
			if fewer := without(etcd, coracle); len(fewer) > 0 && !g.mayBeStricter {
				t.Errorf("only with etcd: %q", fewer)
			}
		})
	}
}
