package same

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"coracle/tests/etcd/nodes"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// pair is an etcd and a Coracle that receive the same requests. In every two-element array, etcd comes first.
type pair struct {
	t          *testing.T
	transports [2]transport
	// revision is the latest revision that etcd has reported, and compacted is that of its last compaction.
	revision, compacted int64
	// caseName names the directed case that is running.
	caseName string
	calls    int
	reported map[string]bool
}

// overBothTransports runs a test over gRPC and over JSON, each time with new servers.
func overBothTransports(t *testing.T, test func(*pair)) {
	t.Parallel()
	t.Run("grpc", func(t *testing.T) { test(newPair(t, byGRPC)) })
	t.Run("json", func(t *testing.T) { test(newPair(t, byJSON)) })
}

func newPair(t *testing.T, by func(*testing.T, *nodes.Node) transport) *pair {
	t.Parallel()
	transports := [2]transport{by(t, nodes.Etcd(t)), by(t, nodes.Subject(t, 1, nil).Nodes[0])}
	return &pair{t: t, transports: transports, revision: 1, reported: map[string]bool{}}
}

func (p *pair) isGRPC() bool {
	_, is := p.transports[0].(grpcTransport)
	return is
}

func setting(t *testing.T, name string, otherwise int) int {
	number, err := strconv.Atoi(cmp.Or(os.Getenv(name), strconv.Itoa(otherwise)))
	nodes.Must(t, err)
	return number
}

// callBoth sends a request to both.
func (p *pair) callBoth(request proto.Message) (replies [2]reply) {
	ctx, cancel := context.WithTimeout(p.t.Context(), nodes.Patience)
	defer cancel()
	for side, transport := range p.transports {
		replies[side] = transport.call(ctx, request)
	}
	p.calls++
	p.revision = max(p.revision, replies[0].number("header.revision"))
	if compaction, is := request.(*pb.CompactionRequest); is && !replies[0].failed() {
		p.compacted = compaction.Revision
	}
	return replies
}

// same sends a request to both servers, compares the responses, and returns etcd's.
func (p *pair) same(request proto.Message) reply {
	p.t.Helper()
	replies := p.callBoth(request)
	if !p.compare(string(methodOf(request, false).Name()), request, replies) && p.caseName == "" {
		if now := p.revisions(); now[0] != now[1] {
			p.t.Fatalf("the revisions are %d and %d now: all further replies would differ", now[0], now[1])
		}
	}
	return replies[0]
}

func (p *pair) revisions() [2]int64 {
	replies := p.callBoth(&pb.RangeRequest{Key: []byte("a"), CountOnly: true})
	return [2]int64{replies[0].number("header.revision"), replies[1].number("header.revision")}
}

var positions = regexp.MustCompile(`\.\d+|responses\.\d+\.response_txn\.`)

// compare reports unexpected differences, once per kind.
func (p *pair) compare(method string, request proto.Message, replies [2]reply) bool {
	p.t.Helper()
	fields := [2]map[string]string{replies[0].fields(), replies[1].fields()}
	paths := slices.DeleteFunc(differing(fields[0], fields[1]), func(path string) bool {
		return isIntended(difference{p.caseName, method, request, replies, path, fields[0][path], fields[1][path], p.compacted})
	})
	if len(paths) == 0 {
		return true
	}
	kind := fmt.Sprint(p.caseName, method, positions.ReplaceAllString(paths[0], ""), replies[0]["message"], replies[1]["message"])
	if !p.reported[kind] {
		p.reported[kind] = true
		var lines []string
		for _, path := range paths[:min(len(paths), 4)] {
			lines = append(lines, fmt.Sprintf("%s: %.200s at etcd, %.200s here",
				path, cmp.Or(fields[0][path], "nothing"), cmp.Or(fields[1][path], "nothing")))
		}
		p.t.Errorf("%s %s differs, after %d calls\n%s\nrequest %s\netcd    %s\nCoracle %s", p.caseName, method, p.calls,
			strings.Join(lines, "\n"), short(string(marshal(request))), replies[0], replies[1])
	}
	return false
}

// runCase runs a directed case. Whatever the result, it leaves both servers without keys and at the same revision.
func (p *pair) runCase(caseName string, run func()) {
	p.t.Helper()
	p.caseName = caseName
	run()
	for now := p.revisions(); now[0] != now[1]; now = p.revisions() {
		behind := p.transports[slices.Index(now[:], slices.Min(now[:]))]
		if a := behind.call(p.t.Context(), put("level", "")); a.failed() {
			p.t.Fatalf("after %s: %s", caseName, a)
		}
	}
	if left := p.callBoth(&pb.RangeRequest{Key: zero, RangeEnd: zero, CountOnly: true}); left[0]["count"] != nil || left[1]["count"] != nil {
		// Put a key first, so that the delete creates a revision on both servers.
		p.callBoth(put("level", ""))
		p.callBoth(&pb.DeleteRangeRequest{Key: zero, RangeEnd: zero})
	}
	p.caseName = ""
}

// each runs a directed case of sequential requests.
func (p *pair) each(caseName string, requests ...proto.Message) {
	p.t.Helper()
	p.runCase(caseName, func() {
		p.t.Helper()
		for _, request := range requests {
			p.same(request)
		}
	})
}

// streams holds one stream to each server, until the test ends or they are closed.
type streams struct {
	p     *pair
	sides [2]*stream
	first proto.Message
	close context.CancelFunc
}

func (p *pair) open(requests ...proto.Message) *streams {
	ctx, cancel := context.WithCancel(p.t.Context())
	sides := [2]*stream{p.transports[0].open(ctx, requests...), p.transports[1].open(ctx, requests...)}
	return &streams{p, sides, requests[0], cancel}
}

func (s *streams) send(request proto.Message) {
	for _, side := range s.sides {
		nodes.Must(s.p.t, side.more.SendMsg(request))
	}
}

var names = [2]string{"etcd", "Coracle"}

func (s *streams) next(side int) reply {
	s.p.t.Helper()
	what := fmt.Sprintf("a reply of %s (%s) to %s", names[side], s.p.caseName, short(string(marshal(s.first))))
	return nodes.Next(s.p.t, what, s.sides[side].replies)
}

// same compares the next response of each stream, and returns etcd's.
func (s *streams) same() reply {
	s.p.t.Helper()
	replies := [2]reply{s.next(0), s.next(1)}
	s.p.compare(string(methodOf(s.first, true).Name()), s.first, replies)
	return replies[0]
}
