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

// dice generates conflicting requests, with few keys, values and leases, and revisions near the significant ones.
type dice struct {
	*rand.Rand
	p    *pair
	keys []string
}

func newDice(p *pair, keys []string) *dice {
	seed := uint64(setting(p.t, "SEED", 1))
	p.t.Logf("SEED=%d", seed)
	// Each test and protocol has its own random sequence.
	return &dice{Rand: rand.New(rand.NewPCG(seed, uint64(crc32.ChecksumIEEE([]byte(p.t.Name()))))), p: p, keys: keys}
}

func pick[T any](d *dice, from ...T) T { return from[d.IntN(len(from))] }

func (d *dice) oneIn(n int) bool { return d.IntN(n) == 0 }

// seldom returns value with probability 1/n, and otherwise the zero value.
func seldom[T any](d *dice, n int, value T) (otherwise T) {
	if d.oneIn(n) {
		return value
	}
	return otherwise
}

func (d *dice) key() []byte {
	if d.oneIn(150) {
		return nil
	}
	return []byte(pick(d, d.keys...))
}

func (d *dice) end() []byte {
	return pick(d, nil, zero, d.key(), d.key(), []byte("a0"), []byte("\xff\xff\xff"))
}

func (d *dice) value() []byte {
	return []byte(pick(d, "", "1", "2", "10", "\x00\xff", "é\"\n", fmt.Sprint(d.IntN(1000))))
}

func (d *dice) revision() int64 {
	now, compacted := d.p.revision, d.p.compacted
	if d.oneIn(12) {
		return pick(d, -1, 1, now+1, now+2, math.MaxInt64, math.MinInt64)
	}
	return pick(d, now, now-d.Int64N(4), now-d.Int64N(30), compacted+d.Int64N(3)-1, compacted+d.Int64N(now-compacted+1))
}

func (d *dice) rangeRequest() *pb.RangeRequest {
	r := &pb.RangeRequest{
		Key: d.key(), RangeEnd: d.end(), Limit: seldom(d, 2, pick[int64](d, 1, 1, 2, 3, 5, 40, -1, math.MaxInt64)),
		Revision: seldom(d, 3, d.revision()), Serializable: d.oneIn(4), KeysOnly: d.oneIn(5), CountOnly: d.oneIn(8),
		MinModRevision: seldom(d, 8, d.revision()), MaxModRevision: seldom(d, 8, d.revision()),
		MinCreateRevision: seldom(d, 8, d.revision()), MaxCreateRevision: seldom(d, 8, d.revision()),
		SortOrder: pb.RangeRequest_SortOrder(d.IntN(3)),
	}
	if len(d.keys) <= len(fewKeys) {
		r.SortTarget = seldom(d, 2, pb.RangeRequest_SortTarget(d.IntN(5)))
	}
	if d.oneIn(3) {
		r.Key, r.RangeEnd = zero, zero
	}
	return r
}

func (d *dice) put() *pb.PutRequest {
	r := &pb.PutRequest{Key: d.key(), PrevKv: d.oneIn(2), IgnoreValue: d.oneIn(12), IgnoreLease: d.oneIn(12)}
	if !r.IgnoreValue || d.oneIn(10) {
		r.Value = d.value()
	}
	if !r.IgnoreLease || d.oneIn(3) {
		r.Lease = seldom(d, 4, pick(d, leases...))
	}
	return r
}

func (d *dice) deleteRange() *pb.DeleteRangeRequest {
	return &pb.DeleteRangeRequest{Key: d.key(), RangeEnd: seldom(d, len(d.keys)/4, d.end()), PrevKv: d.oneIn(2)}
}

func (d *dice) compare() *pb.Compare {
	c := &pb.Compare{
		Key: d.key(), RangeEnd: seldom(d, 3, d.end()),
		Result: pb.Compare_CompareResult(d.IntN(4)), Target: pb.Compare_CompareTarget(d.IntN(5)),
	}
	given := c.Target
	if d.oneIn(15) {
		// Use the value for a different compare target, or none.
		given = pb.Compare_CompareTarget(d.IntN(6))
	}
	switch given {
	case pb.Compare_VERSION:
		c.TargetUnion = &pb.Compare_Version{Version: d.Int64N(5) - 1}
	case pb.Compare_CREATE:
		c.TargetUnion = &pb.Compare_CreateRevision{CreateRevision: seldom(d, 2, d.revision())}
	case pb.Compare_MOD:
		c.TargetUnion = &pb.Compare_ModRevision{ModRevision: pick(d, 0, d.revision(), d.revision())}
	case pb.Compare_VALUE:
		c.TargetUnion = &pb.Compare_Value{Value: d.value()}
	case pb.Compare_LEASE:
		c.TargetUnion = &pb.Compare_Lease{Lease: pick(d, 0, -1, pick(d, leases...), pick(d, leases...))}
	}
	return c
}

// txn has deletes, or puts that keep a value or lease, never both: etcd panics if such a put meets a key that the same
// transaction has deleted.
func (d *dice) txn(depth int, deletes bool) *pb.TxnRequest {
	r := &pb.TxnRequest{}
	for range pick(d, 0, 1, 1, 1, 2, 3) {
		r.Compare = append(r.Compare, d.compare())
	}
	for _, branch := range []*[]*pb.RequestOp{&r.Success, &r.Failure} {
		for range d.IntN(4) {
			read := d.rangeRequest()
			read.Revision = max(read.Revision, 0)
			var request proto.Message = read
			switch n := d.IntN(10); {
			case n < 4:
				p := d.put()
				p.IgnoreValue, p.IgnoreLease = p.IgnoreValue && !deletes, p.IgnoreLease && !deletes
				request = p
			case n < 6 && deletes:
				request = d.deleteRange()
			case n < 7 && depth > 0:
				request = d.txn(depth-1, deletes)
			}
			*branch = append(*branch, operation(request))
		}
	}
	return r
}

func (d *dice) lease() proto.Message {
	id := pick(d, leases...)
	return pick[proto.Message](d, grant(id, 3600), grant(id, 7200), grant(id, 86400), revoke(id),
		&pb.LeaseTimeToLiveRequest{ID: id, Keys: !d.oneIn(4)}, &pb.LeaseLeasesRequest{})
}

func (d *dice) request() proto.Message {
	switch n := d.IntN(100); {
	case n < 30:
		return d.rangeRequest()
	case n < 56:
		return d.put()
	case n < 62:
		return d.deleteRange()
	case n < 90:
		return d.txn(3, d.oneIn(2))
	default:
		return d.lease()
	}
}

func (d *dice) compaction() *pb.CompactionRequest {
	return &pb.CompactionRequest{Revision: max(d.revision(), 1), Physical: d.oneIn(2)}
}

func (d *dice) watch() *pb.WatchCreateRequest {
	r := &pb.WatchCreateRequest{
		Key: d.key(), RangeEnd: d.end(), PrevKv: d.oneIn(2), Fragment: d.oneIn(4), ProgressNotify: d.oneIn(4),
		WatchId: seldom(d, 3, d.Int64N(8)), StartRevision: pick(d, 0, d.revision(), d.revision(), d.p.revision+d.Int64N(6)),
	}
	if r.StartRevision == math.MaxInt64 {
		r.StartRevision = d.p.revision + 20
	}
	if d.oneIn(3) {
		r.Filters = append(r.Filters, pb.WatchCreateRequest_FilterType(d.IntN(2)))
	}
	return r
}
