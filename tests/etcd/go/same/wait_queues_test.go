package same

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"coracle/tests/etcd/nodes"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	election "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	lock "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/protobuf/proto"
)

// waiter is a Lock or Campaign call, on both servers, whose key is in the wait queue.
type waiter struct {
	request  proto.Message
	key      string
	lease    int64
	revision int64
	replies  [2]chan reply
	leave    context.CancelFunc
	answered bool
}

// await waits until a key exists, or is gone, on both servers.
func (p *pair) await(key string, count int64) {
	p.t.Helper()
	nodes.Until(p.t, fmt.Sprintf("%s is there %d times", key, count), func(context.Context) error {
		if replies := p.callBoth(get(key)); replies[0].number("count") != count || replies[1].number("count") != count {
			return errors.New(fmt.Sprint(replies))
		}
		return nil
	})
}

func (p *pair) queue(request proto.Message, name string, lease int64) *waiter {
	ctx, leave := context.WithCancel(p.t.Context())
	w := &waiter{request: request, key: fmt.Sprintf("%s/%x", name, lease), lease: lease, leave: leave}
	for side, transport := range p.transports {
		w.replies[side] = make(chan reply, 1)
		go func() { w.replies[side] <- transport.call(ctx, request) }()
	}
	p.await(w.key, 1)
	w.revision = p.revision
	return w
}

func (p *pair) served(w *waiter) {
	p.t.Helper()
	var replies [2]reply
	for side := range replies {
		replies[side] = nodes.Next(p.t, "the turn of "+w.key+" at "+names[side], w.replies[side])
	}
	p.compare(string(methodOf(w.request, false).Name()), w.request, replies)
	w.answered = true
}

// Mixes locks, campaigns and directly written keys in one wait queue.
func TestRandomWaitQueues(t *testing.T) {
	overBothTransports(t, func(p *pair) {
		g, name := newGenerator(p, fewKeys), []byte("line")
		for _, id := range leases {
			p.same(grant(id, 3600))
		}
		var line []*waiter
		turns := 0
		for range 300 * setting(p.t, "CORACLE_LONG", 1) {
			lease := pick(g, leases...)
			place := slices.IndexFunc(line, func(w *waiter) bool { return w.lease == lease })
			if place < 0 {
				line = append(line, joinWaitQueue(g, lease))
			} else if actAsWaiter(g, line[place]) {
				line = slices.Delete(line, place, place+1)
			}
			if len(line) > 0 && !line[0].answered {
				p.served(line[0])
				turns++
			}
			for _, w := range line {
				if len(w.replies[1]) > 0 {
					p.t.Fatalf("%s is answered before its turn: %s", w.key, <-w.replies[1])
				}
			}
			p.same(pick[proto.Message](g, everything(), &election.LeaderRequest{Name: name}, put("other", "")))
		}
		if turns < 15 {
			p.t.Errorf("only %d had their turn", turns)
		}
	})
}

func joinWaitQueue(g *generator, lease int64) *waiter {
	switch name := []byte("line"); g.IntN(5) {
	case 0:
		key := fmt.Sprintf("line/%x", lease)
		g.p.same(leased(key, lease))
		return &waiter{key: key, lease: lease, revision: g.p.revision, answered: true}
	case 1, 2:
		return g.p.queue(&lock.LockRequest{Name: name, Lease: lease}, "line", lease)
	default:
		return g.p.queue(&election.CampaignRequest{Name: name, Lease: lease, Value: g.value()}, "line", lease)
	}
}

// actAsWaiter performs a random action for a waiter, and reports whether it has left the wait queue.
func actAsWaiter(g *generator, w *waiter) bool {
	p := g.p
	leader := &election.LeaderKey{Name: []byte("line"), Key: []byte(w.key), Lease: w.lease, Rev: w.revision}
	switch n := g.IntN(6); {
	case n == 0:
		leader.Rev += seldom[int64](g, 3, 1)
		p.same(&election.ProclaimRequest{Leader: leader, Value: g.value()})
		return false
	case n == 1:
		leader.Rev--
		p.same(&election.ResignRequest{Leader: leader})
		return false
	case !w.answered && n == 2:
		w.leave()
		p.await(w.key, 0)
	case !w.answered:
		return false
	case n == 2:
		p.same(revoke(w.lease))
		p.same(grant(w.lease, 3600))
	default:
		p.same(pick[proto.Message](g, &lock.UnlockRequest{Key: leader.Key}, &election.ResignRequest{Leader: leader}, remove(w.key, "")))
	}
	return true
}

func TestLocksAndElections(t *testing.T) {
	overBothTransports(t, func(p *pair) {
		name := []byte("n")
		locking := func(lease int64) proto.Message { return &lock.LockRequest{Name: name, Lease: lease} }
		campaign := func(lease int64, value string) proto.Message {
			return &election.CampaignRequest{Name: name, Lease: lease, Value: []byte(value)}
		}
		p.each("leases", grant(1, 600), grant(2, 600), grant(3, 600), grant(4, 600))
		p.each("an unknown lease", locking(99), campaign(99, "v"), everything())
		p.each("the holder asks again", locking(1), put("other", ""), locking(1), everything())
		p.each("the leader campaigns again", campaign(1, "a"), campaign(1, "a"), everything())
		p.runCase("the leader campaigns again", func() {
			p.same(campaign(1, "a"))
			p.caseName = "the leader campaigns with another value"
			p.same(campaign(1, "b"))
			p.caseName = "the other value"
			p.same(everything())
		})
		p.each("no name", &lock.LockRequest{Lease: 1}, &election.LeaderRequest{}, everything())
		p.each("nothing to give up", &lock.UnlockRequest{}, &lock.UnlockRequest{Key: name}, &election.LeaderRequest{Name: name},
			&election.ProclaimRequest{}, &election.ResignRequest{},
			&election.ProclaimRequest{Leader: &election.LeaderKey{Name: name, Key: []byte("n/1"), Rev: 5, Lease: 1}},
			&election.ResignRequest{Leader: &election.LeaderKey{Name: name, Lease: 1}})
		p.runCase("a name below a name", func() {
			p.same(&lock.LockRequest{Name: []byte("n/inner"), Lease: 1})
			w := p.queue(locking(2), "n", 2)
			p.same(&lock.UnlockRequest{Key: []byte("n/inner/1")})
			p.served(w)
		})
		p.runCase("the lease of a waiter ends", func() {
			p.same(locking(1))
			w := p.queue(locking(3), "n", 3)
			p.same(revoke(3))
			p.same(&lock.UnlockRequest{Key: []byte("n/1")})
			p.served(w)
		})
		p.runCase("the lease of a candidate ends", func() {
			p.same(campaign(1, "a"))
			w := p.queue(campaign(4, "b"), "n", 4)
			p.same(revoke(4))
			p.same(remove("n/1", ""))
			p.served(w)
		})
		p.runCase("an observer", func() {
			first := p.same(campaign(1, "a")).number("leader.rev")
			s := p.open(&election.LeaderRequest{Name: name})
			defer s.close()
			s.same()
			leader := &election.LeaderKey{Name: name, Key: []byte("n/1"), Rev: first, Lease: 1}
			p.same(&election.ProclaimRequest{Leader: leader, Value: []byte("b")})
			s.same()
			w := p.queue(campaign(2, "c"), "n", 2)
			p.same(&election.ResignRequest{Leader: leader})
			p.served(w)
			s.same()
			p.same(revoke(2))
			p.same(campaign(1, "d"))
			s.same()
		})
		p.each("a lock without a lease", locking(0), &pb.DeleteRangeRequest{Key: zero, RangeEnd: zero}, campaign(0, "v"))
	})
}
