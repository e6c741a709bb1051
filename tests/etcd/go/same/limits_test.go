package same

import (
	"fmt"
	"math"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

func puts(prefix string, count int) (requests []proto.Message) {
	for i := range count {
		requests = append(requests, put(fmt.Sprintf("%s%05d", prefix, i), "v"))
	}
	return requests
}

func TestANewStore(t *testing.T) {
	overBothTransports(t, func(p *pair) {
		p.each("a new store", everything(), &pb.RangeRequest{Key: zero, Revision: 1}, &pb.RangeRequest{Key: zero, Revision: 2},
			txn(), remove("a", ""), &pb.LeaseLeasesRequest{}, &pb.HashKVRequest{},
			txn(&pb.RangeRequest{Key: zero, Revision: -1}))
		p.each("a range before the first revision", txn(&pb.RangeRequest{Key: zero, Revision: -2}))
		for _, revision := range []int64{-1, 0, 0, 2, 1, 1} {
			p.each(fmt.Sprint("the first compaction, at ", revision), &pb.CompactionRequest{Revision: revision},
				&pb.RangeRequest{Key: zero, Revision: 1})
		}
	})
}

func TestSizes(t *testing.T) {
	overBothTransports(t, func(p *pair) {
		for _, size := range []int{512, 513, 4096, 70_000} {
			key := strings.Repeat("k", size)
			p.each(fmt.Sprintf("a key of %d bytes", size), put(key, "v"), get(key), txn(get(key)), remove(key, key+"z"))
		}
		for _, size := range []int{1 << 20, 1<<20 + 1, 3<<19 - 200, 3 << 19, 1_900_000, 3 << 20} {
			p.each(fmt.Sprintf("a value of %d bytes", size), put("a", strings.Repeat("v", size)), get("a"))
		}
		half := strings.Repeat("v", 700_000)
		p.each("large values together", txn(put("a", half), put("b", half)), txn(put("c", half), put("d", half), put("e", half)))
		p.each("a reply of 5 MB", put("a", half), put("b", half), put("c", half), put("d", half), put("e", half), put("f", half),
			put("g", half), everything(), txn(everything(), put("h", "")), remove("a", "z"))
	})
}

func TestCounts(t *testing.T) {
	overBothTransports(t, func(p *pair) {
		for _, count := range []int{128, 129} {
			all := txn(puts("k", count)...)
			compares := &pb.TxnRequest{}
			for range count {
				compares.Compare = append(compares.Compare, &pb.Compare{Key: []byte("a")})
			}
			p.each(fmt.Sprint(count, " operations"), all, &pb.TxnRequest{Failure: all.Success}, compares,
				&pb.TxnRequest{Compare: compares.Compare, Success: all.Success, Failure: all.Success},
				txn(txn(puts("n", count-1)...)), txn(txn(puts("n", count-2)...), txn(puts("m", count-2)...)))
		}
		for _, depth := range []int{10, 40, 128, 129} {
			nested := txn(put("a", "deep"))
			for range depth - 1 {
				nested = txn(nested)
			}
			p.each(fmt.Sprint("transactions ", depth, " deep"), nested)
		}
		p.runCase("12 000 keys", func() {
			for i := range 100 {
				p.callBoth(txn(puts(fmt.Sprintf("k%03d/", i), 120)...))
			}
			all := everything()
			all.KeysOnly = true
			p.same(all)
			p.same(&pb.RangeRequest{Key: []byte("k050"), RangeEnd: zero, Limit: 3, Revision: p.revision - 2})
			p.same(&pb.RangeRequest{Key: zero, RangeEnd: zero, Limit: 3, SortOrder: pb.RangeRequest_DESCEND})
			p.same(&pb.TxnRequest{Compare: []*pb.Compare{{Key: zero, RangeEnd: zero, Result: pb.Compare_GREATER}}})
			p.same(&pb.DeleteRangeRequest{Key: zero, RangeEnd: zero})
			p.same(&pb.RangeRequest{Key: zero, RangeEnd: zero, CountOnly: true, Revision: p.revision - 1})
		})
		p.runCase("2 400 keys on a lease", func() {
			p.same(grant(1, 600))
			for i := range 20 {
				all := txn(puts(fmt.Sprintf("k%03d/", i), 120)...)
				for _, one := range all.Success {
					one.GetRequestPut().Lease = 1
				}
				p.same(all)
			}
			p.same(&pb.LeaseTimeToLiveRequest{ID: 1, Keys: true})
			p.same(revoke(1))
			p.same(everything())
		})
	})
}

func TestBadRequests(t *testing.T) {
	overBothTransports(t, func(p *pair) {
		a := []byte("a")
		p.each("no key", get(""), put("", "v"), remove("", "z"), txn(get("")), &pb.TxnRequest{Compare: []*pb.Compare{{}}})
		p.each("unknown ways to sort", &pb.RangeRequest{Key: a, SortOrder: 3}, &pb.RangeRequest{Key: a, SortTarget: 5},
			txn(&pb.RangeRequest{Key: a, SortOrder: -1}))
		p.each("unknown ways to compare", put("a", "1"), &pb.TxnRequest{Compare: []*pb.Compare{{Key: a, Result: 4}}},
			&pb.TxnRequest{Compare: []*pb.Compare{{Key: a, Target: 5}}})
		p.each("an empty operation", &pb.TxnRequest{Success: []*pb.RequestOp{{}}}, &pb.TxnRequest{Failure: []*pb.RequestOp{{}}})
		p.each("a key twice", txn(put("a", "1"), put("a", "2")), txn(put("a", "1"), remove("a", "")),
			txn(remove("a", "c"), put("b", "1")), txn(put("a", "1"), txn(put("a", "2"))), txn(txn(remove("a", "")), put("a", "1")))
		p.each("deletes that overlap", put("a", "1"), put("b", "1"), txn(remove("a", ""), remove("a", "c"), remove("b", "")))
		p.each("a put in a delete without end", put("b", "1"), txn(remove("a", "\x00"), put("b", "2")), everything(),
			txn(put("b", "3"), remove("a", "\x00")), everything())
		p.each("a put and then a delete, both nested", txn(txn(put("a", "1")), txn(remove("a", ""))), everything())
	})
}

func TestLeases(t *testing.T) {
	overBothTransports(t, func(p *pair) {
		for i, ttl := range []int64{math.MinInt64, -1, 0, 1, 2, 86_401, 365 * 86_400, 9_000_000_000, 9_000_000_001, math.MaxInt64} {
			p.runCase(fmt.Sprint("a lease of ", ttl, " s"), func() {
				p.same(grant(int64(i+1), ttl))
				p.callBoth(revoke(int64(i + 1)))
			})
		}
		for _, id := range []int64{-5, math.MinInt64} {
			p.each("a negative id", grant(id, 600), leased("a", id), get("a"), &pb.LeaseTimeToLiveRequest{ID: id, Keys: true},
				&pb.LeaseLeasesRequest{}, revoke(id), get("a"))
		}
		p.each("lease 0", revoke(0), &pb.LeaseTimeToLiveRequest{})
		p.each("an id twice, and again after its end", grant(20, 600), grant(20, 700), revoke(20), revoke(20), grant(20, 800), revoke(20))
		p.runCase("keep-alives on one stream", func() {
			p.same(grant(21, 600))
			s := p.open(&pb.LeaseKeepAliveRequest{ID: 21}, &pb.LeaseKeepAliveRequest{ID: 22}, &pb.LeaseKeepAliveRequest{},
				&pb.LeaseKeepAliveRequest{ID: 21})
			defer s.close()
			for range 4 {
				s.same()
			}
			if p.isGRPC() {
				for _, side := range s.sides {
					_ = side.more.CloseSend()
				}
			}
			s.same()
			p.same(revoke(21))
		})
		p.runCase("a lease runs out", func() {
			p.same(grant(23, 8))
			p.same(txn(leased("c", 23), leased("a", 23), leased("b", 23)))
			s := p.open(create(&pb.WatchCreateRequest{Key: zero, RangeEnd: zero, PrevKv: true}))
			defer s.close()
			s.same()
			s.same()
			p.same(everything())
		})
		p.each("a lease without an id", grant(0, 600))
	})
}
