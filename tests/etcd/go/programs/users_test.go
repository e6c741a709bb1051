package programs

import (
	"testing"

	"coracle/tests/etcd/nodes"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

// Runs the commands of etcd's authentication guide, then a client whose login ends while it watches and holds a lock.
func TestUsers(t *testing.T) {
	t.Parallel()
	cluster := nodes.Subject(t, 3, nil)
	ctl := etcdctlAt(t, cluster.URLs()...)
	refuses := func(line, why string) {
		t.Helper()
		said, err := ctl.command(line).CombinedOutput()
		equal(t, err != nil, true)
		contains(t, string(said), why)
	}
	ctl.run("user add root:secret")
	ctl.fed("user add ann --interactive=false", "first\n")
	ctl.run("user add cert --no-password")
	ctl.run("role add team")
	ctl.run("role grant-permission team --prefix=true readwrite /team/")
	ctl.run("role grant-permission team read /one")
	ctl.run("role grant-permission team write key1 key5")
	ctl.run("role grant-permission team read --from-key z")
	ctl.run("user grant-role ann team")
	contains(t, ctl.run("auth enable"), "Authentication Enabled")

	const root, ann = " --user root:secret", " --user ann --password first"
	contains(t, ctl.run("auth status"+root), "Authentication Status: true")
	equal(t, ctl.run("user list"+root), "ann\ncert\nroot")
	equal(t, ctl.run("user get ann"+ann), "User: ann\nRoles: team")
	contains(t, ctl.run("role get team"+ann), "[/team/, /team0) (prefix /team/)")
	equal(t, ctl.run("put /team/a 1"+ann), "OK")
	ctl.run("lock /team/lock true" + ann)
	ctl.run("endpoint health --cluster" + ann)
	ctl.run("endpoint status --cluster" + ann)
	refuses("get /team/a", "user name is empty")
	refuses("put /one 1"+ann, "permission denied")
	refuses("get /team/a --user ann:wrong", "invalid user ID or password")
	ctl.run("role revoke-permission team /one" + root)
	refuses("get /one"+ann, "permission denied")

	ctx := within(t)
	client, err := clientv3.New(clientv3.Config{Endpoints: cluster.URLs(), Username: "ann", Password: "first", Logger: zap.NewNop()})
	must(t, err)
	defer client.Close()
	must(t, client.Sync(ctx))
	session, err := concurrency.NewSession(client)
	must(t, err)
	must(t, concurrency.NewMutex(session, "/team/mutex").Lock(ctx))
	events := client.Watch(ctx, "/team/w", clientv3.WithCreatedNotify())
	nodes.Next(t, "the watch", events)
	// This ends the user's logins without changing the password.
	ctl.fed("user passwd ann --interactive=false"+root, "first\n")
	ctl.run("put /team/w resumed" + root)
	told := nodes.Next(t, "an event", events)
	must(t, told.Err())
	equal(t, string(told.Events[0].Kv.Value), "resumed")
	_, err = client.KeepAliveOnce(ctx, session.Lease())
	must(t, err)
	must(t, session.Close())

	ctl.run("user revoke-role ann team" + root)
	ctl.run("user delete ann" + root)
	ctl.run("role delete team" + root)
	ctl.run("auth disable" + root)
	equal(t, ctl.run("get /team/a --print-value-only"), "1")
}
