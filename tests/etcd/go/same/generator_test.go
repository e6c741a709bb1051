package same

import (
	"fmt"
	"hash/crc32"
	"math"
	"math/rand/v2"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// fewKeys has twelve keys, because up to that many, etcd's sort leaves equal items in key order.
var fewKeys = []string{"\x00", "a", "a\x00", "a/", "a/1", "a/2", "a0", "b", "b/é", "c", "\xff", "\xff\xff"}

func manyKeys() (keys []string) {
	for i := range 300 {
		keys = append(keys, fmt.Sprintf("k/%d/%d", i%7, i))
	}
	return append(keys, fewKeys...)
}

var leases = []int64{1, 2, 0xabc, 0x694d7a5c3e0f1b02, math.MaxInt64}

// generator generates conflicting requests, with few keys, values and leases, and revisions near the significant ones.
type generator struct {
	*rand.Rand
	p    *pair
	keys []string
}

func newGenerator(p *pair, keys []string) *generator {
	seed := uint64(setting(p.t, "CORACLE_SEED", 1))
	p.t.Logf("CORACLE_SEED=%d", seed)
	// Each test and protocol has its own random sequence.
	return &generator{Rand: rand.New(rand.NewPCG(seed, uint64(crc32.ChecksumIEEE([]byte(p.t.Name()))))), p: p, keys: keys}
}

func pick[T any](g *generator, from ...T) T { return from[g.IntN(len(from))] }

func (g *generator) oneIn(n int) bool { return g.IntN(n) == 0 }

// seldom returns value with probability 1/n, and otherwise the zero value.
func seldom[T any](g *generator, n int, value T) (otherwise T) {
	if g.oneIn(n) {
		return value
	}
	return otherwise
}

func (g *generator) key() []byte {
	if g.oneIn(150) {
		return nil
	}
	return []byte(pick(g, g.keys...))
}

func (g *generator) end() []byte {
	return pick(g, nil, zero, g.key(), g.key(), []byte("a0"), []byte("\xff\xff\xff"))
}

func (g *generator) value() []byte {
	return []byte(pick(g, "", "1", "2", "10", "\x00\xff", "é\"\n", fmt.Sprint(g.IntN(1000))))
}

func (g *generator) revision() int64 {
	now, compacted := g.p.revision, g.p.compacted
	if g.oneIn(12) {
		return pick(g, -1, 1, now+1, now+2, math.MaxInt64, math.MinInt64)
	}
	return pick(g, now, now-g.Int64N(4), now-g.Int64N(30), compacted+g.Int64N(3)-1, compacted+g.Int64N(now-compacted+1))
}

func (g *generator) rangeRequest() *pb.RangeRequest {
	r := &pb.RangeRequest{
		Key: g.key(), RangeEnd: g.end(), Limit: seldom(g, 2, pick[int64](g, 1, 1, 2, 3, 5, 40, -1, math.MaxInt64)),
		Revision: seldom(g, 3, g.revision()), Serializable: g.oneIn(4), KeysOnly: g.oneIn(5), CountOnly: g.oneIn(8),
		MinModRevision: seldom(g, 8, g.revision()), MaxModRevision: seldom(g, 8, g.revision()),
		MinCreateRevision: seldom(g, 8, g.revision()), MaxCreateRevision: seldom(g, 8, g.revision()),
		SortOrder: pb.RangeRequest_SortOrder(g.IntN(3)),
	}
	if len(g.keys) <= len(fewKeys) {
		r.SortTarget = seldom(g, 2, pb.RangeRequest_SortTarget(g.IntN(5)))
	}
	if g.oneIn(3) {
		r.Key, r.RangeEnd = zero, zero
	}
	return r
}

func (g *generator) put() *pb.PutRequest {
	r := &pb.PutRequest{Key: g.key(), PrevKv: g.oneIn(2), IgnoreValue: g.oneIn(12), IgnoreLease: g.oneIn(12)}
	if !r.IgnoreValue || g.oneIn(10) {
		r.Value = g.value()
	}
	if !r.IgnoreLease || g.oneIn(3) {
		r.Lease = seldom(g, 4, pick(g, leases...))
	}
	return r
}

func (g *generator) deleteRange() *pb.DeleteRangeRequest {
	return &pb.DeleteRangeRequest{Key: g.key(), RangeEnd: seldom(g, len(g.keys)/4, g.end()), PrevKv: g.oneIn(2)}
}

func (g *generator) compare() *pb.Compare {
	c := &pb.Compare{
		Key: g.key(), RangeEnd: seldom(g, 3, g.end()),
		Result: pb.Compare_CompareResult(g.IntN(4)), Target: pb.Compare_CompareTarget(g.IntN(5)),
	}
	given := c.Target
	if g.oneIn(15) {
		// Use the value for a different compare target, or none.
		given = pb.Compare_CompareTarget(g.IntN(6))
	}
	switch given {
	case pb.Compare_VERSION:
		c.TargetUnion = &pb.Compare_Version{Version: g.Int64N(5) - 1}
	case pb.Compare_CREATE:
		c.TargetUnion = &pb.Compare_CreateRevision{CreateRevision: seldom(g, 2, g.revision())}
	case pb.Compare_MOD:
		c.TargetUnion = &pb.Compare_ModRevision{ModRevision: pick(g, 0, g.revision(), g.revision())}
	case pb.Compare_VALUE:
		c.TargetUnion = &pb.Compare_Value{Value: g.value()}
	case pb.Compare_LEASE:
		c.TargetUnion = &pb.Compare_Lease{Lease: pick(g, 0, -1, pick(g, leases...), pick(g, leases...))}
	}
	return c
}

// txn has deletes, or puts that keep a value or lease, never both: etcd panics if such a put meets a key that the same
// transaction has deleted.
func (g *generator) txn(depth int, deletes bool) *pb.TxnRequest {
	r := &pb.TxnRequest{}
	for range pick(g, 0, 1, 1, 1, 2, 3) {
		r.Compare = append(r.Compare, g.compare())
	}
	for _, branch := range []*[]*pb.RequestOp{&r.Success, &r.Failure} {
		for range g.IntN(4) {
			read := g.rangeRequest()
			read.Revision = max(read.Revision, 0)
			var request proto.Message = read
			switch n := g.IntN(10); {
			case n < 4:
				p := g.put()
				p.IgnoreValue, p.IgnoreLease = p.IgnoreValue && !deletes, p.IgnoreLease && !deletes
				request = p
			case n < 6 && deletes:
				request = g.deleteRange()
			case n < 7 && depth > 0:
				request = g.txn(depth-1, deletes)
			}
			*branch = append(*branch, operation(request))
		}
	}
	return r
}

func (g *generator) lease() proto.Message {
	id := pick(g, leases...)
	return pick[proto.Message](g, grant(id, 3600), grant(id, 7200), grant(id, 86400), revoke(id),
		&pb.LeaseTimeToLiveRequest{ID: id, Keys: !g.oneIn(4)}, &pb.LeaseLeasesRequest{})
}

func (g *generator) request() proto.Message {
	switch n := g.IntN(100); {
	case n < 30:
		return g.rangeRequest()
	case n < 56:
		return g.put()
	case n < 62:
		return g.deleteRange()
	case n < 90:
		return g.txn(3, g.oneIn(2))
	default:
		return g.lease()
	}
}

func (g *generator) compaction() *pb.CompactionRequest {
	return &pb.CompactionRequest{Revision: max(g.revision(), 1), Physical: g.oneIn(2)}
}

func (g *generator) watch() *pb.WatchCreateRequest {
	r := &pb.WatchCreateRequest{
		Key: g.key(), RangeEnd: g.end(), PrevKv: g.oneIn(2), Fragment: g.oneIn(4), ProgressNotify: g.oneIn(4),
		WatchId: seldom(g, 3, g.Int64N(8)), StartRevision: pick(g, 0, g.revision(), g.revision(), g.p.revision+g.Int64N(6)),
	}
	if r.StartRevision == math.MaxInt64 {
		r.StartRevision = g.p.revision + 20
	}
	if g.oneIn(3) {
		r.Filters = append(r.Filters, pb.WatchCreateRequest_FilterType(g.IntN(2)))
	}
	return r
}
