package coracle_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/api"
)

func TestABadPushIsRolledBack(t *testing.T) {
	ctx, client := connect(t)
	kv, versions := client.KV(), client.KV().PrefixVersions("push/")
	policy := must(kv.SetVersionPolicy(ctx, "push/", coracle.KeepVersions(9), coracle.KeepDeleted(time.Hour)))
	equal(t, policy.Keep, 9)
	equal(t, policy.KeepDeleted, api.Duration(time.Hour))
	equal(t, slices.Contains(must(kv.VersionPolicies(ctx)), *policy), true)
	good := must(kv.Put(ctx, "push/db", coracle.Text("primary"), coracle.Comment("put"))).Revision
	bad := must(client.Txn().Put("push/db", coracle.Text("replica")).Commit(ctx, coracle.Comment("txn"))).Revision
	must(kv.Append(ctx, "push/new/", coracle.Text("on"), coracle.Comment("append")))

	diff := must(versions.Diff(ctx, good))
	equal(t, diff.Items[0].Before.Value.String()+" "+diff.Items[0].After.Value.String(), "primary replica")
	equal(t, diff.Items[1].Before, nil)
	equal(t, len(must(versions.Diff(ctx, good, coracle.ToRevision(bad))).Items), 1)
	expect(t, errorOf(versions.Rollback(ctx, good, coracle.IfUnchangedSince(good))), coracle.ErrRevisionMismatch)
	done := must(versions.Rollback(ctx, good, coracle.IfUnchangedSince(diff.To), coracle.Comment("undo")))
	equal(t, fmt.Sprint(done.Written, done.Deleted), "1 1")
	equal(t, must(kv.Get(ctx, "push/db")).Value.String(), "primary")

	must(kv.Delete(ctx, "push/db", coracle.Comment("delete")))
	must(kv.Put(ctx, "push/db", coracle.Text("again")))
	must(kv.DeletePrefix(ctx, "push/", coracle.Comment("prefix")))
	var comments []string
	for version, err := range versions.List(ctx) {
		comments = append(comments, must(version, err).Comment)
	}
	equal(t, strings.Join(comments, ","), "prefix,,delete,undo,undo,append,txn,put")
	equal(t, must(kv.Versions("push/db").Purge(ctx)).Deleted, 5)
	equal(t, must(kv.DeleteVersionPolicy(ctx, "push/")).Deleted, 1)
}

func TestADiffHasAllPages(t *testing.T) {
	ctx, client := connect(t)
	const prefix, keys = "diff\xff/", 1100
	start := must(client.KV().SetVersionPolicy(ctx, prefix)).CompleteSince
	for first := 0; first < keys; first += 100 {
		txn := client.Txn()
		for n := range 100 {
			txn.Put(fmt.Sprintf("%s%04d", prefix, first+n), coracle.Text("v"))
		}
		must(txn.Commit(ctx))
	}
	items := must(client.KV().PrefixVersions(prefix).Diff(ctx, start)).Items
	equal(t, len(items), keys)
	equal(t, items[keys-1].Key, prefix+"1099")
}
