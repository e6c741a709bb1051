package same

import (
	"bytes"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

func TestRandomRequestsOnFewKeys(t *testing.T) {
	overBothTransports(t, func(p *pair) { randomRequests(newGenerator(p, fewKeys), 4000) })
}

func TestRandomRequestsOnManyKeys(t *testing.T) {
	overBothTransports(t, func(p *pair) { randomRequests(newGenerator(p, manyKeys()), 1500) })
}

func randomRequests(g *generator, steps int) {
	p := g.p
	steps *= setting(p.t, "CORACLE_LONG", 1)
	for range steps {
		switch n := g.IntN(100); {
		case n < 1:
			p.same(g.compaction())
		case n < 2:
			s := p.open(&pb.LeaseKeepAliveRequest{ID: pick(g, leases...)})
			s.same()
			s.close()
		case n < 5:
			p.same(everything())
		default:
			p.same(g.request())
		}
	}
	if p.revision < int64(steps/5) || p.compacted == 0 {
		p.t.Errorf("too little happened: revision %d, compacted at %d", p.revision, p.compacted)
	}
}

func TestRandomWatches(t *testing.T) {
	overBothTransports(t, func(p *pair) {
		g, w := newGenerator(p, fewKeys), &watches{p: p}
		for range 25 * setting(p.t, "CORACLE_LONG", 1) {
			for range 40 {
				switch n := g.IntN(100); {
				case n < 14:
					w.create(g.watch())
				case n < 18:
					w.requestProgress()
				default:
					if request := g.request(); !mayChangeAKeyTwice(request) {
						p.same(request)
					}
				}
			}
			// Let the watches catch up, because what a lagging watch sees of a compaction or a cancel depends on timing.
			w.settle()
			for len(w.live) > 3 {
				w.cancel(pick(g, w.live...))
			}
			if g.oneIn(2) {
				p.same(g.compaction())
			}
		}
		if w.events < 300 {
			p.t.Errorf("only %d events were compared", w.events)
		}
	})
}

// mayChangeAKeyTwice reports whether a transaction has a put and a delete that etcd's duplicate check may miss: an
// unbounded delete, or a nested one. Coracle's watches intentionally report those differently.
func mayChangeAKeyTwice(request proto.Message) bool {
	var puts, missed bool
	var look func(*pb.TxnRequest, bool)
	look = func(r *pb.TxnRequest, nested bool) {
		for _, one := range slices.Concat(r.GetSuccess(), r.GetFailure()) {
			puts = puts || one.GetRequestPut() != nil
			if g := one.GetRequestDeleteRange(); g != nil && (nested || bytes.Equal(g.RangeEnd, zero)) {
				missed = true
			}
			look(one.GetRequestTxn(), true)
		}
	}
	r, _ := request.(*pb.TxnRequest)
	look(r, false)
	return puts && missed
}
