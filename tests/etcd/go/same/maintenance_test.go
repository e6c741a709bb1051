package same

import (
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

func TestMaintenance(t *testing.T) {
	overBothTransports(t, func(p *pair) {
		p.each("a look", put("a", "1"), &pb.StatusRequest{}, &pb.AlarmRequest{}, &pb.HashRequest{}, &pb.DefragmentRequest{})
		p.runCase("hashes of revisions", func() {
			for _, request := range puts("k", 5) {
				p.same(request)
			}
			for _, compact := range []bool{false, true} {
				if compact {
					p.same(&pb.CompactionRequest{Revision: p.revision - 2, Physical: true})
				}
				for _, revision := range []int64{0, p.revision, p.revision - 1, p.revision - 2, p.revision - 3, p.revision + 1} {
					p.same(&pb.HashKVRequest{Revision: revision})
				}
			}
		})
		p.each("an alarm that is not there ends", &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, Alarm: pb.AlarmType_NOSPACE, MemberID: 1})
		p.runCase("an alarm is raised by hand", func() {
			p.same(&pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE, MemberID: 1})
			p.callBoth(&pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, Alarm: pb.AlarmType_NOSPACE, MemberID: 1})
		})
		p.each("the lead goes to nobody", &pb.MoveLeaderRequest{TargetID: 77})
		p.each("a downgrade", &pb.DowngradeRequest{Action: pb.DowngradeRequest_CANCEL})
	})
}

func TestCluster(t *testing.T) {
	overBothTransports(t, func(p *pair) {
		p.each("the members", &pb.MemberListRequest{}, &pb.MemberListRequest{Linearizable: true})
		p.each("an unknown member", &pb.MemberRemoveRequest{ID: 77}, &pb.MemberPromoteRequest{ID: 77},
			&pb.MemberUpdateRequest{ID: 77, PeerURLs: []string{"http://127.0.0.1:1"}})
		p.each("a member without an address", &pb.MemberAddRequest{}, &pb.MemberAddRequest{PeerURLs: []string{"no url"}})
	})
}

func TestAuthWithoutUsers(t *testing.T) {
	overBothTransports(t, func(p *pair) {
		p.each("nobody is there", &pb.AuthStatusRequest{}, &pb.AuthenticateRequest{Name: "u", Password: "p"},
			&pb.AuthUserListRequest{}, &pb.AuthRoleListRequest{}, &pb.AuthEnableRequest{}, &pb.AuthDisableRequest{})
		for _, request := range []proto.Message{
			&pb.AuthUserGetRequest{Name: "u"}, &pb.AuthUserDeleteRequest{Name: "u"},
			&pb.AuthUserChangePasswordRequest{Name: "u", Password: "p"}, &pb.AuthUserGrantRoleRequest{User: "u", Role: "r"},
			&pb.AuthUserRevokeRoleRequest{Name: "u", Role: "r"}, &pb.AuthRoleGetRequest{Role: "r"}, &pb.AuthRoleDeleteRequest{Role: "r"},
			&pb.AuthRoleGrantPermissionRequest{Name: "r", Perm: &authpb.Permission{Key: []byte("a")}},
			&pb.AuthRoleRevokePermissionRequest{Role: "r", Key: []byte("a")},
		} {
			p.each("an unknown user or role", request)
		}
	})
}
