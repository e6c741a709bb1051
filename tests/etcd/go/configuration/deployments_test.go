package configuration

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"coracle/tests/etcd/nodes"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// secured returns the flags of a member with mutual TLS, followed by more.
func secured(t *testing.T, c *credentials, more ...string) *setup {
	s := newSetup(t, c)
	s.flags = append([]string{
		"--data-dir=data", "--logger=zap", "--listen-metrics-urls=http://" + s.metrics,
		"--listen-client-urls=https://" + s.client, "--advertise-client-urls=https://" + s.client,
		"--listen-peer-urls=https://" + s.peer, "--initial-advertise-peer-urls=https://" + s.peer,
		"--initial-cluster=default=https://" + s.peer, "--client-cert-auth",
		"--cert-file=" + c.cert, "--key-file=" + c.key, "--trusted-ca-file=" + c.ca,
		"--peer-cert-file=" + c.cert, "--peer-key-file=" + c.key, "--peer-trusted-ca-file=" + c.ca,
	}, more...)
	return s
}

func expect(t *testing.T, what string, holds bool) {
	t.Helper()
	if !holds {
		t.Fatalf("expected that %s", what)
	}
}

func (s *setup) serve(t *testing.T) *server {
	t.Helper()
	started := s.start(t, false)
	expect(t, "the server starts", started.serves())
	expect(t, "only a trusted client writes", started.puts("trusted", 1) && !started.puts("anonymous", 1))
	return started
}

func (s *server) connect() *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{
		Endpoints: []string{"https://" + s.client}, TLS: s.clients["trusted"], Logger: zap.NewNop(),
	})
	nodes.Must(s.t, err)
	s.t.Cleanup(func() { _ = client.Close() })
	return client
}

func TestRKE2KeepsFilesInTheDataDirectory(t *testing.T) {
	s := secured(t, newCredentials(t))
	s.files = map[string]string{"data/config": "name: a", "data/name": "a"}
	s.serve(t).stop()
	if nodes.SubjectIsEtcd() {
		return
	}
	for file, reason := range map[string]string{"data/member/snap/db": "import-etcd", "data/log/1": "no IDENTITY"} {
		s.files = map[string]string{"data/name": "a", file: ""}
		refused := s.start(t, false)
		expect(t, file+" stops the start", !refused.serves() && strings.Contains(refused.log(), reason))
	}
}

func TestAutoTLSYieldsToCertificates(t *testing.T) {
	s := secured(t, newCredentials(t), "--auto-tls", "--peer-auto-tls").serve(t)
	expect(t, "peers need a certificate", s.admitsPeer("trusted") && !s.admitsPeer("anonymous"))
}

func TestKubeaszRaisesTheLimits(t *testing.T) {
	c := newCredentials(t)
	setups := []*setup{secured(t, c), secured(t, c)}
	var members []*server
	for index, s := range setups {
		s.flags = append(s.flags, "--max-request-bytes=10485760", "--max-txn-ops=1024", "--wal-dir=",
			"--election-timeout=10000", fmt.Sprint("--name=n", index),
			"--initial-cluster=n0=https://"+setups[0].peer+",n1=https://"+setups[1].peer)
		members = append(members, s.start(t, false))
	}
	transaction := func(count int) *pb.TxnRequest {
		request := &pb.TxnRequest{}
		for index := range count {
			put := &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: fmt.Append(nil, index)}}
			request.Success = append(request.Success, &pb.RequestOp{Request: put})
		}
		return request
	}
	const size = 10<<20 - 100
	for _, s := range members {
		expect(t, "the member starts", s.serves())
		client := s.connect()
		nodes.Until(t, "there is a leader", func(ctx context.Context) error { _, err := client.Get(ctx, "a"); return err })
		expect(t, "the size limit is 10 MiB", s.puts("trusted", size) && !s.puts("trusted", 10<<20))
		expect(t, "the limit is 1024 operations",
			s.calls("trusted", "KV/Txn", transaction(1024)) && !s.calls("trusted", "KV/Txn", transaction(1025)))
		first := nodes.Next(t, "the first value", client.Watch(t.Context(), "key", clientv3.WithRev(1)))
		expect(t, "the history has the value", len(first.Events) > 0 && len(first.Events[0].Kv.Value) == size)
	}
	web := http.Client{Transport: &http.Transport{TLSClientConfig: c.clients["trusted"].Clone()}}
	body := strings.NewReader(`{"key": "AAAA", "value": "` + strings.Repeat("AAAA", 2<<20) + `"}`)
	response, err := web.Post("https://"+members[0].client+"/v3/kv/put", "application/json", body)
	nodes.Must(t, err)
	defer response.Body.Close()
	expect(t, "JSON has the raised limit", response.StatusCode == http.StatusOK)
}

func TestBitnamiUpdatesAMemberToItsOwnURL(t *testing.T) {
	s := secured(t, newCredentials(t)).serve(t)
	client := s.connect()
	list, err := client.MemberList(t.Context())
	nodes.Must(t, err)
	updated, err := client.MemberUpdate(t.Context(), list.Members[0].ID, []string{"https://" + s.peer})
	nodes.Must(t, err)
	expect(t, "the response lists the member", len(updated.Members) == 1)
	_, err = client.MemberUpdate(t.Context(), 77, []string{"https://" + s.peer})
	expect(t, "an unknown member is reported", fmt.Sprint(err) == "etcdserver: member not found")
	_, err = client.MemberUpdate(t.Context(), list.Members[0].ID, []string{"https://" + nodes.Reserve(t)})
	expect(t, "Coracle does not pretend to change the URL", (err == nil) == s.isEtcd)
}

func TestOpenShiftHasAUnixSocketAndMetricsWithTLS(t *testing.T) {
	setup := secured(t, newCredentials(t), "--metrics=extensive")
	setup.flags = append(setup.flags, "--listen-metrics-urls=https://"+setup.metrics,
		"--listen-client-urls=https://"+setup.client+",unixs://127.0.0.1:0")
	s := setup.serve(t)
	for _, client := range []string{"trusted", "anonymous", "plain", "other CA"} {
		expect(t, "only a trusted client reads metrics", s.gets(client, s.metrics, s.metrics, "/metrics") == (client == "trusted"))
	}
}

func TestOnlyTheCommonNameIsAUserName(t *testing.T) {
	s := secured(t, newCredentials(t)).serve(t)
	client := s.connect()
	_, err := client.RoleAdd(t.Context(), "root")
	nodes.Must(t, err)
	for _, user := range []string{"root", "node", "localhost"} {
		_, err = client.UserAdd(t.Context(), user, "password")
		nodes.Must(t, err)
		_, err = client.UserGrantRole(t.Context(), user, "root")
		nodes.Must(t, err)
	}
	_, err = client.AuthEnable(t.Context())
	nodes.Must(t, err)
	expect(t, "an alternative name is no user", s.puts("trusted", 1) && !s.puts("host name", 1))
}
