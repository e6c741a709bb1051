package programs

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"coracle/tests/etcd/nodes"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func send(t *testing.T, verb, url, body string) *http.Response {
	t.Helper()
	request, err := http.NewRequestWithContext(within(t), verb, url, strings.NewReader(body))
	must(t, err)
	response, err := http.DefaultClient.Do(request)
	must(t, err)
	t.Cleanup(func() { _ = response.Body.Close() })
	return response
}

// curl returns the status and the body of a response.
func curl(t *testing.T, verb, url, body string) string {
	t.Helper()
	response := send(t, verb, url, body)
	text, err := io.ReadAll(response.Body)
	must(t, err)
	return fmt.Sprint(response.StatusCode, " ", string(text))
}

func TestOneStateBehindBothAPIs(t *testing.T) {
	if nodes.SubjectIsEtcd() {
		t.Skip("etcd has no /v1")
	}
	t.Parallel()
	cluster, ctx := nodes.Subject(t, 3, nil), within(t)
	client, v1 := cluster.Client(), cluster.Followers()[0].URL()+"/v1"
	lease, err := client.Grant(ctx, 600)
	must(t, err)
	id := fmt.Sprintf("%016x", lease.ID)
	first, err := client.Put(ctx, "app/a", "blue", clientv3.WithLease(lease.ID))
	must(t, err)
	equal(t, curl(t, "GET", v1+"/kv/app/a", ""), "200 blue")
	contains(t, curl(t, "GET", v1+"/kv/app/a?format=json", ""), fmt.Sprintf(`"mod_revision":%d`, first.Header.Revision))
	contains(t, curl(t, "GET", v1+"/sessions", ""), id)
	contains(t, curl(t, "GET", v1+"/sessions/"+id, ""), "app/a")
	lines := bufio.NewScanner(send(t, "GET", v1+"/kv?prefix=app/&watch=true", "").Body)
	lineWith := func(parts ...string) {
		t.Helper()
		for lines.Scan() && !strings.Contains(lines.Text(), `"key"`) {
		}
		for _, part := range parts {
			contains(t, lines.Text(), part)
		}
	}
	lineWith(`"snapshot"`, `"blue"`)
	watch := client.Watch(ctx, "app/", clientv3.WithPrefix(), clientv3.WithRev(first.Header.Revision+1))

	cluster.KillLeader()

	_, err = client.Put(ctx, "app/b", "green")
	must(t, err)
	lineWith(`"app/b"`, `"green"`)
	equal(t, string(nodes.Next(t, "the put", watch).Events[0].Kv.Value), "green")
	contains(t, curl(t, "PUT", v1+"/kv/app/c?session="+id, "red"), `"app/c"`)
	lineWith(`"app/c"`)
	equal(t, nodes.Next(t, "the put by curl", watch).Events[0].Kv.Lease, int64(lease.ID))

	// etcd clients do not see the state of recipes as keys, and recipe revisions do not stall a watch.
	contains(t, curl(t, "POST", v1+"/locks/deploy/acquire?session="+id, ""), `"token"`)
	all, err := client.Get(ctx, "", clientv3.WithPrefix())
	must(t, err)
	equal(t, all.Count, 3)
	_, err = client.Revoke(ctx, lease.ID)
	must(t, err)
	lineWith(`"delete"`, `"app/a"`)
	equal(t, len(nodes.Next(t, "the deletes", watch).Events), 2)
	contains(t, curl(t, "GET", v1+"/sessions/"+id, ""), "session_")
	contains(t, curl(t, "POST", v1+"/locks/deploy/acquire?ttl=1m", ""), `"token"`)
}
