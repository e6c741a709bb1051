package same

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// watching is a directed case with a watch that has been created.
func (p *pair) watching(caseName string, request *pb.WatchCreateRequest, run func(*streams)) {
	p.runCase(caseName, func() {
		s := p.open(create(request))
		defer s.close()
		s.same()
		run(s)
	})
}

func TestWatchResponses(t *testing.T) {
	overBothTransports(t, func(p *pair) {
		a := []byte("a")
		p.watching("whole replies", &pb.WatchCreateRequest{Key: a, RangeEnd: zero, PrevKv: true}, func(s *streams) {
			p.same(grant(1, 600))
			for _, change := range []proto.Message{
				put("a", "1"), put("a", ""), txn(put("c", "1"), remove("a", ""), put("b", "1")), remove("a", "z"),
				txn(leased("z", 1), leased("m", 1), leased("n", 1)), revoke(1),
			} {
				p.same(change)
				s.same()
			}
		})
		p.watching("a key changes twice in a revision", &pb.WatchCreateRequest{Key: a, PrevKv: true}, func(s *streams) {
			p.same(put("a", "1"))
			s.same()
			p.same(txn(remove("a", "\x00"), put("a", "2")))
			s.same()
		})
		p.watching("an unknown filter", &pb.WatchCreateRequest{Key: a, Filters: []pb.WatchCreateRequest_FilterType{2}}, func(s *streams) {
			p.same(put("a", "1"))
			s.same()
		})
		p.watching("a negative watch id", &pb.WatchCreateRequest{Key: a, WatchId: -7}, func(s *streams) {
			p.same(put("a", "1"))
			s.same()
		})
		p.runCase("several requests at once", func() {
			both := []pb.WatchCreateRequest_FilterType{pb.WatchCreateRequest_NOPUT, pb.WatchCreateRequest_NODELETE}
			s := p.open(create(&pb.WatchCreateRequest{Key: a, WatchId: 1, Filters: both}), &pb.WatchRequest{},
				create(&pb.WatchCreateRequest{Key: zero}), create(&pb.WatchCreateRequest{Key: a}), cancel(77),
				create(&pb.WatchCreateRequest{Key: a, WatchId: 2}), cancel(0), cancel(0), create(&pb.WatchCreateRequest{Key: zero}))
			defer s.close()
			for range 6 {
				s.same()
			}
			p.same(put("a", "1"))
			s.same()
			if p.isGRPC() {
				s.send(progress())
				s.same()
				// A client that has closed its sending side still receives events.
				for _, side := range s.sides {
					_ = side.more.CloseSend()
				}
			}
			p.same(remove("a", ""))
			s.same()
		})
		// Kubernetes relies on the event at the compacted revision having no prev_kv.
		for _, last := range []proto.Message{put("a", "2"), remove("a", "")} {
			p.runCase("from the compacted revision, "+string(methodOf(last, false).Name()), func() {
				p.same(put("a", "1"))
				p.same(last)
				p.same(&pb.CompactionRequest{Revision: p.revision, Physical: true})
				for _, start := range []int64{p.revision, p.revision - 1} {
					s := p.open(create(&pb.WatchCreateRequest{Key: a, StartRevision: start, PrevKv: true}))
					s.same()
					s.same()
					s.close()
				}
			})
		}
		for _, fragment := range []bool{false, true} {
			p.runCase(fmt.Sprint("a revision of 5 MB, fragment ", fragment), func() {
				for i := range 10 {
					p.same(put(fmt.Sprint("a", i), strings.Repeat("v", 500_000)))
				}
				s := p.open(create(&pb.WatchCreateRequest{Key: a, RangeEnd: zero, PrevKv: true, Fragment: fragment}))
				defer s.close()
				s.same()
				p.same(&pb.DeleteRangeRequest{Key: a, RangeEnd: zero})
				var whole [2]reply
				for side := range whole {
					var events []any
					parts := 0
					for more := true; more; parts++ {
						part := s.next(side)
						told, _ := part["events"].([]any)
						events, more = append(events, told...), part.is("fragment")
						if fragment && len(told) > 4 {
							p.t.Errorf("a fragment of %s has %d events, more than 2 MiB", names[side], len(told))
						}
					}
					whole[side] = reply{"events": events, "in parts": parts > 1}
				}
				p.compare("Watch", s.first, whole)
			})
		}
	})
}

func TestRangeStream(t *testing.T) {
	p := newPair(t, byGRPC)
	p.runCase("a range as a stream", func() {
		p.same(txn(puts("k", 100)...))
		for _, request := range []*pb.RangeRequest{
			everything(), get("none"), get(""), {Key: zero, RangeEnd: zero, Limit: 30}, {Key: zero, RangeEnd: zero, CountOnly: true},
			{Key: zero, RangeEnd: zero, Revision: 1}, {Key: zero, RangeEnd: zero, Revision: 99},
		} {
			s := p.open(request)
			var whole [2]reply
			for side := range whole {
				// Clients merge the chunks, however they are cut.
				whole[side] = reply{}
				var kvs []any
				for !whole[side].is("end") {
					chunk := s.next(side)
					if inner, is := chunk["range_response"].(map[string]any); is {
						chunk = inner
					}
					more, _ := chunk["kvs"].([]any)
					kvs = append(kvs, more...)
					maps.Copy(whole[side], chunk)
				}
				whole[side]["kvs"] = kvs
			}
			p.compare("RangeStream", request, whole)
			s.close()
		}
	})
}
