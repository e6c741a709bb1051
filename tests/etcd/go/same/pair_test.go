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
	t     *testing.T
	doors [2]door
	// revision is the latest revision that etcd has reported, and compacted is that of its last compaction.
	revision, compacted int64
	// story names the directed case that is running.
	story    string
	calls    int
	reported map[string]bool
}

// byBothDoors runs a test over gRPC and over JSON, each time with new servers.
func byBothDoors(t *testing.T, test func(*pair)) {
	t.Parallel()
	t.Run("grpc", func(t *testing.T) { test(newPair(t, byGRPC)) })
	t.Run("json", func(t *testing.T) { test(newPair(t, byJSON)) })
}

func newPair(t *testing.T, by func(*testing.T, *nodes.Node) door) *pair {
	t.Parallel()
	doors := [2]door{by(t, nodes.Etcd(t)), by(t, nodes.Subject(t, 1, nil).Nodes[0])}
	return &pair{t: t, doors: doors, revision: 1, reported: map[string]bool{}}
}

func (p *pair) isGRPC() bool {
	_, is := p.doors[0].(grpcDoor)
	return is
}

func setting(t *testing.T, name string, otherwise int) int {
	number, err := strconv.Atoi(cmp.Or(os.Getenv(name), strconv.Itoa(otherwise)))
	nodes.Must(t, err)
	return number
}

// ask sends a request to both.
func (p *pair) ask(request proto.Message) (answers [2]answer) {
	ctx, cancel := context.WithTimeout(p.t.Context(), nodes.Patience)
	defer cancel()
	for side, door := range p.doors {
		answers[side] = door.call(ctx, request)
	}
	p.calls++
	p.revision = max(p.revision, answers[0].number("header.revision"))
	if compaction, is := request.(*pb.CompactionRequest); is && !answers[0].failed() {
		p.compacted = compaction.Revision
	}
	return answers
}

// same sends a request to both servers, compares the responses, and returns etcd's.
func (p *pair) same(request proto.Message) answer {
	p.t.Helper()
	answers := p.ask(request)
	if !p.compare(string(methodOf(request, false).Name()), request, answers) && p.story == "" {
		if now := p.revisions(); now[0] != now[1] {
			p.t.Fatalf("the revisions are %d and %d now: all further answers would differ", now[0], now[1])
		}
	}
	return answers[0]
}

func (p *pair) revisions() [2]int64 {
	answers := p.ask(&pb.RangeRequest{Key: []byte("a"), CountOnly: true})
	return [2]int64{answers[0].number("header.revision"), answers[1].number("header.revision")}
}

var positions = regexp.MustCompile(`\.\d+|responses\.\d+\.response_txn\.`)

// compare reports unexpected differences, once per kind.
func (p *pair) compare(method string, request proto.Message, answers [2]answer) bool {
	p.t.Helper()
	fields := [2]map[string]string{answers[0].fields(), answers[1].fields()}
	paths := slices.DeleteFunc(differing(fields[0], fields[1]), func(path string) bool {
		return isWanted(difference{p.story, method, request, answers, path, fields[0][path], fields[1][path], p.compacted})
	})
	if len(paths) == 0 {
		return true
	}
	kind := fmt.Sprint(p.story, method, positions.ReplaceAllString(paths[0], ""), answers[0]["message"], answers[1]["message"])
	if !p.reported[kind] {
		p.reported[kind] = true
		var lines []string
		for _, path := range paths[:min(len(paths), 4)] {
			lines = append(lines, fmt.Sprintf("%s: %.200s at etcd, %.200s here",
				path, cmp.Or(fields[0][path], "nothing"), cmp.Or(fields[1][path], "nothing")))
		}
		p.t.Errorf("%s %s differs, after %d calls\n%s\nrequest %s\netcd    %s\nCoracle %s", p.story, method, p.calls,
			strings.Join(lines, "\n"), short(string(spell(request))), answers[0], answers[1])
	}
	return false
}

// tell runs a directed case. Whatever the result, it leaves both servers without keys and at the same revision.
func (p *pair) tell(story string, run func()) {
	p.t.Helper()
	p.story = story
	run()
	for now := p.revisions(); now[0] != now[1]; now = p.revisions() {
		behind := p.doors[slices.Index(now[:], slices.Min(now[:]))]
		if a := behind.call(p.t.Context(), put("level", "")); a.failed() {
			p.t.Fatalf("after %s: %s", story, a)
		}
	}
	if left := p.ask(&pb.RangeRequest{Key: zero, RangeEnd: zero, CountOnly: true}); left[0]["count"] != nil || left[1]["count"] != nil {
		// Put a key first, so that the delete creates a revision on both servers.
		p.ask(put("level", ""))
		p.ask(&pb.DeleteRangeRequest{Key: zero, RangeEnd: zero})
	}
	p.story = ""
}

// each runs a directed case of sequential requests.
func (p *pair) each(story string, requests ...proto.Message) {
	p.t.Helper()
	p.tell(story, func() {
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
	sides := [2]*stream{p.doors[0].open(ctx, requests...), p.doors[1].open(ctx, requests...)}
	return &streams{p, sides, requests[0], cancel}
}

func (s *streams) send(request proto.Message) {
	for _, side := range s.sides {
		nodes.Must(s.p.t, side.more.SendMsg(request))
	}
}

var names = [2]string{"etcd", "Coracle"}

func (s *streams) next(side int) answer {
	s.p.t.Helper()
	what := fmt.Sprintf("an answer of %s (%s) to %s", names[side], s.p.story, short(string(spell(s.first))))
	return nodes.Next(s.p.t, what, s.sides[side].answers)
}

// same compares the next response of each stream, and returns etcd's.
func (s *streams) same() answer {
	s.p.t.Helper()
	answers := [2]answer{s.next(0), s.next(1)}
	s.p.compare(string(methodOf(s.first, true).Name()), s.first, answers)
	return answers[0]
}
