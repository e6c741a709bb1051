package same

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
)

// tokenTransport is a transport that sends an auth token.
type tokenTransport struct {
	transport
	token string
}

func (d tokenTransport) call(ctx context.Context, request proto.Message) reply {
	return d.transport.call(metadata.AppendToOutgoingContext(ctx, "token", d.token), request)
}

func (d tokenTransport) open(ctx context.Context, requests ...proto.Message) *stream {
	return d.transport.open(metadata.AppendToOutgoingContext(ctx, "token", d.token), requests...)
}

func (p *pair) with(etcd, ours string) *pair {
	other := *p
	other.transports = [2]transport{tokenTransport{p.transports[0], etcd}, tokenTransport{p.transports[1], ours}}
	return &other
}

// as logs in on both servers. Each user's password is the user's name.
func (p *pair) as(user string) *pair {
	p.t.Helper()
	request := &pb.AuthenticateRequest{Name: user, Password: user}
	replies := p.callBoth(request)
	p.compare("Authenticate", request, replies)
	return p.with(fmt.Sprint(replies[0]["token"]), fmt.Sprint(replies[1]["token"]))
}

// eachKeepingState is like each, but leaves keys and revisions as they are.
func (p *pair) eachKeepingState(caseName string, requests ...proto.Message) {
	p.t.Helper()
	p.caseName = "users: " + caseName
	for _, request := range requests {
		p.same(request)
	}
}

func addUser(name string) proto.Message { return &pb.AuthUserAddRequest{Name: name, Password: name} }

func addRole(name string) proto.Message { return &pb.AuthRoleAddRequest{Name: name} }

func grantRole(user, role string) proto.Message {
	return &pb.AuthUserGrantRoleRequest{User: user, Role: role}
}

func permit(role string, kind authpb.Permission_Type, key, end string) proto.Message {
	return &pb.AuthRoleGrantPermissionRequest{Name: role, Perm: &authpb.Permission{PermType: kind, Key: []byte(key), RangeEnd: []byte(end)}}
}

func forbid(role, key, end string) proto.Message {
	return &pb.AuthRoleRevokePermissionRequest{Role: role, Key: []byte(key), RangeEnd: []byte(end)}
}

func between(key, end string) *pb.RangeRequest {
	return &pb.RangeRequest{Key: []byte(key), RangeEnd: []byte(end)}
}

func TestUsersAndRoles(t *testing.T) {
	overBothTransports(t, func(p *pair) {
		enable, role := &pb.AuthEnableRequest{}, &pb.AuthRoleGetRequest{Role: "r"}
		p.eachKeepingState("adding", addUser(""), addRole(""), addUser("root"), addUser("root"), enable, addRole("root"), grantRole("root", "root"),
			addUser("ann"), addRole("r"), addRole("r"), grantRole("ann", "none"), grantRole("ann", "r"), grantRole("ann", "r"),
			&pb.AuthUserAddRequest{Name: "cert", Options: &authpb.UserAddOptions{NoPassword: true}},
			&pb.AuthUserListRequest{}, &pb.AuthRoleListRequest{}, &pb.AuthUserGetRequest{Name: "ann"}, &pb.AuthRoleGetRequest{Role: "root"})
		p.eachKeepingState("permissions", &pb.AuthRoleGrantPermissionRequest{Name: "r"}, permit("r", authpb.Permission_READ, "", ""),
			permit("r", authpb.Permission_READ, "b", "a"), permit("r", authpb.Permission_READ, "b", "b"),
			permit("r", authpb.Permission_READ, "x", "\x00"), permit("r", authpb.Permission_WRITE, "w/", "w0"),
			permit("r", authpb.Permission_READ, "a/", "a0"), permit("r", authpb.Permission_READWRITE, "a/", "a0"),
			permit("r", authpb.Permission_READ, "k", ""), permit("r", authpb.Permission_READ, "\x00", "\x00"), role,
			forbid("r", "\x00", "\x00"), forbid("r", "\x00", "\x00"), forbid("r", "a/", ""), role)
		p.eachKeepingState("closing", &pb.AuthenticateRequest{Name: "ann", Password: "ann"}, enable, &pb.AuthStatusRequest{})

		everything := []proto.Message{
			between("a/1", ""), between("a/", "a0"), between("a/", "a1"), between("y", "\x00"), put("a/1", "1"), put("k", "1"), put("w/1", "1"),
			&pb.PutRequest{Key: []byte("w/1"), PrevKv: true}, &pb.DeleteRangeRequest{Key: []byte("w/1")}, &pb.DeleteRangeRequest{Key: []byte("k")},
			&pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte("w/1")}}}, &pb.LeaseTimeToLiveRequest{ID: 9}, &pb.LeaseLeasesRequest{},
			&pb.LeaseRevokeRequest{ID: 9}, &pb.CompactionRequest{Revision: 1}, &pb.AlarmRequest{}, &pb.HashRequest{}, &pb.HashKVRequest{},
			&pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE}, &pb.DefragmentRequest{}, &pb.MoveLeaderRequest{TargetID: 77},
			&pb.MemberRemoveRequest{ID: 77}, enable, &pb.AuthDisableRequest{}, &pb.AuthUserListRequest{}, &pb.AuthRoleListRequest{},
			addUser("x"), addRole("x"), grantRole("ann", "root"), &pb.AuthUserChangePasswordRequest{Name: "ann", Password: "x"},
			&pb.AuthUserGetRequest{Name: "ann"}, &pb.AuthUserGetRequest{Name: "root"}, &pb.AuthUserGetRequest{Name: "none"},
			role, &pb.AuthRoleGetRequest{Role: "root"}, &pb.AuthRoleGetRequest{Role: "none"},
		}
		root, ann, stale := p.as("root"), p.as("ann"), p.with("none.1", "cor_none")
		for caseName, who := range map[string]*pair{"nobody": p, "an unknown token": stale, "ann": ann} {
			who.eachKeepingState(caseName, everything...)
			watch := who.open(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("w/1")}}})
			if !watch.same().is("canceled") {
				t.Errorf("%s may watch", caseName)
			}
			watch.close()
		}
		p.eachKeepingState("wrong passwords", &pb.AuthenticateRequest{Name: "ann", Password: "x"}, &pb.AuthenticateRequest{Name: "none", Password: "x"},
			&pb.StatusRequest{})
		p.eachKeepingState("no password", &pb.AuthenticateRequest{Name: "cert", Password: "x"})
		p.eachKeepingState("members for strangers", &pb.MemberListRequest{})
		ann.eachKeepingState("a blind range delete", &pb.DeleteRangeRequest{Key: []byte("w/"), RangeEnd: []byte("w0")})
		ann.eachKeepingState("an own lease", &pb.MemberListRequest{}, &pb.LeaseGrantRequest{ID: 5, TTL: 600}, &pb.PutRequest{Key: []byte("a/2"), Lease: 5},
			&pb.LeaseTimeToLiveRequest{ID: 5, Keys: true}, &pb.LeaseLeasesRequest{}, &pb.LeaseRevokeRequest{ID: 5})

		root.eachKeepingState("root stays", enable, &pb.AuthUserDeleteRequest{Name: "root"}, &pb.AuthRoleDeleteRequest{Role: "root"},
			&pb.AuthUserRevokeRoleRequest{Name: "root", Role: "root"}, &pb.AuthUserRevokeRoleRequest{Name: "ann", Role: "root"})
		root.eachKeepingState("a role goes", &pb.AuthRoleDeleteRequest{Role: "r"}, &pb.AuthUserGetRequest{Name: "ann"})
		ann.eachKeepingState("without a role", between("a/1", ""))
		root.eachKeepingState("a password goes", &pb.AuthUserChangePasswordRequest{Name: "ann", Password: "other"})
		ann.eachKeepingState("with an old password", between("a/1", ""))
		root.eachKeepingState("opening", &pb.AuthUserDeleteRequest{Name: "ann"}, &pb.AuthDisableRequest{})
		ann.eachKeepingState("open again", between("a/1", ""), &pb.AuthStatusRequest{}, &pb.AuthUserDeleteRequest{Name: "root"}, &pb.AuthUserListRequest{})
	})
}

// Adds and removes rules while two users access keys inside, outside and across the permitted ranges.
func TestRandomRules(t *testing.T) {
	p := newPair(t, byGRPC)
	p.eachKeepingState("at random", addUser("root"), addUser("u0"), addUser("u1"), addRole("root"), grantRole("root", "root"), &pb.AuthEnableRequest{})
	root, users := p.as("root"), []*pair{p.as("u0"), p.as("u1")}
	random := rand.New(rand.NewPCG(uint64(setting(t, "CORACLE_SEED", 1)), 0))
	// No two ranges start with the same key, because etcd lists those in arbitrary order.
	spans := [][2]string{{"a", ""}, {"a/", "a0"}, {"a/1", "b"}, {"b", "c"}, {"c", "\x00"}, {"c/1", ""}, {"\x00", "\x00"}}
	keys := []string{"a", "a/", "a/1", "a0", "b", "c", "c/1", "d"}
	key := func() []byte { return []byte(keys[random.IntN(len(keys))]) }
	look := func() *pb.RangeRequest {
		first := random.IntN(len(keys))
		ends := append([]string{"", "", "\x00"}, keys[first+1:]...)
		return between(keys[first], ends[random.IntN(len(ends))])
	}
	refused := 0
	const rounds = 400
	for range rounds {
		user, role, span := fmt.Sprint("u", random.IntN(2)), fmt.Sprint("r", random.IntN(3)), spans[random.IntN(len(spans))]
		permission := permit(role, authpb.Permission_Type(random.IntN(3)), span[0], span[1])
		changes := []proto.Message{
			addRole(role), addRole(role), permission, permission, permission, permission, forbid(role, span[0], span[1]), grantRole(user, role), grantRole(user, role),
			&pb.AuthUserRevokeRoleRequest{Name: user, Role: role}, &pb.AuthRoleGetRequest{Role: role}, &pb.AuthUserGetRequest{Name: user},
		}
		if random.IntN(20) == 0 {
			changes = []proto.Message{&pb.AuthRoleDeleteRequest{Role: role}}
		}
		root.eachKeepingState("at random", changes[random.IntN(len(changes))])
		write := &pb.PutRequest{Key: key(), PrevKv: random.IntN(2) == 0}
		inner := &pb.TxnRequest{Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: look()}}}}
		tries := []proto.Message{
			look(), write, &pb.DeleteRangeRequest{Key: key(), PrevKv: random.IntN(2) == 0}, &pb.AuthRoleGetRequest{Role: role},
			&pb.TxnRequest{Compare: []*pb.Compare{{Key: key()}}, Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestTxn{RequestTxn: inner}}}},
		}
		if users[random.IntN(2)].same(tries[random.IntN(len(tries))]).failed() {
			refused++
		}
	}
	if refused < rounds/10 || refused > rounds*9/10 {
		t.Errorf("%d of %d tries were refused: that shows little", refused, rounds)
	}
}
