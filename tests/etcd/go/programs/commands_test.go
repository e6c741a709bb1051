package programs

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"coracle/tests/etcd/nodes"
)

func TestEtcdctlKeysWatchesAndLeases(t *testing.T) {
	t.Parallel()
	cluster := nodes.Subject(t, 3, nil)
	ctl := etcdctlAt(t, cluster.URLs()...)
	equal(t, ctl.revision(), 1)
	watch := ctl.start("watch --prefix app/ --rev 2 --prev-kv")
	equal(t, ctl.run("put app/a 1"), "OK")
	equal(t, watch.next(3), "PUT app/a 1")
	lease := strings.Fields(ctl.run("lease grant 600"))[1]
	ctl.run("put app/b 2 --lease " + lease)
	renewals := ctl.start("lease keep-alive " + strings.Fields(ctl.run("lease grant 15"))[1])
	renewed := renewals.next(1)
	contains(t, renewed, "keepalived with TTL(15)")

	cluster.KillLeader()

	equal(t, ctl.run("get --prefix app/ --order DESCEND"), "app/b\n2\napp/a\n1")
	swap := "value(\"app/a\") = \"1\"\n\nput app/a 3\n\nget app/a\n\n"
	equal(t, ctl.fed("txn", swap), "SUCCESS\n\nOK")
	equal(t, ctl.fed("txn", swap), "FAILURE\n\napp/a\n3")
	equal(t, ctl.run("get app/a --rev 2 --print-value-only"), "1")
	contains(t, ctl.run("lease list"), lease)
	contains(t, ctl.run("lease timetolive --keys "+lease), "attached keys([app/b])")
	contains(t, ctl.run("lease keep-alive --once "+lease), "TTL(600)")
	ctl.run("lease revoke " + lease)
	contains(t, ctl.run("lease timetolive "+lease), "already expired")
	ctl.fails("put app/c 1 --lease "+lease, "etcdserver: requested lease not found")
	equal(t, ctl.run("del --prefix app/ --prev-kv"), "1\napp/a\n3")
	equal(t, watch.next(18), "PUT app/b 2 PUT app/a 1 app/a 3 DELETE app/b 2 app/b  DELETE app/a 3 app/a ")
	for len(renewals.lines) > 0 {
		renewals.next(1)
	}
	equal(t, renewals.next(1), renewed)

	equal(t, ctl.run("compaction 5 --physical"), "compacted revision 5")
	ctl.fails("get app/a --rev 4", "etcdserver: mvcc: required revision has been compacted")
	ctl.fails("watch app/a --rev 4", "required revision has been compacted")
	ctl.fails("compaction 99", "etcdserver: mvcc: required revision is a future revision")
}

func TestEtcdctlLockAndElect(t *testing.T) {
	t.Parallel()
	cluster := nodes.Subject(t, 3, nil)
	ctl := etcdctlAt(t, cluster.URLs()...)
	holder, leader := ctl.start("lock door --ttl 60"), ctl.start("elect chief one")
	contains(t, holder.next(1), "door/")
	contains(t, leader.next(2), " one")
	waiter, candidate := ctl.start("lock door --ttl 60 echo mine"), ctl.start("elect chief two")
	observer := ctl.start("elect --listen chief")
	contains(t, observer.next(2), " one")
	ctl.awaitKeys("door/", 2)
	ctl.awaitKeys("chief/", 2)

	cluster.KillLeader()

	ctl.awaitKeys("door/", 2)
	equal(t, len(waiter.lines)+len(candidate.lines), 0)
	holder.interrupt()
	equal(t, waiter.next(1), "mine")
	leader.interrupt()
	contains(t, candidate.next(2), " two")
	contains(t, observer.next(2), " two")
	ctl.awaitKeys("door/", 0)
}

func TestEtcdctlForOperators(t *testing.T) {
	t.Parallel()
	cluster := nodes.Subject(t, 3, nil)
	ctl := etcdctlAt(t, cluster.URLs()...)
	var listed struct {
		Members []struct {
			ID         uint64
			Name       string
			ClientURLs []string
		}
	}
	ctl.json("member list", &listed)
	equal(t, len(listed.Members), 3)
	ids := map[string]uint64{}
	for _, member := range listed.Members {
		ids[member.Name] = member.ID
		// Clients connect to these addresses next.
		var status []struct {
			Status struct {
				Header struct {
					Member uint64 `json:"member_id"`
				}
			}
		}
		etcdctlAt(t, member.ClientURLs...).json("endpoint status", &status)
		equal(t, status[0].Status.Header.Member, member.ID)
	}
	equal(t, strings.Count(ctl.run("member list"), ", started, "), 3)
	equal(t, strings.Count(ctl.run("endpoint status --cluster"), ", true, false, "), 1)
	equal(t, strings.Count(ctl.run("endpoint health --cluster -w json"), `"health":true`), 3)
	equal(t, ctl.run("alarm list"), "")
	equal(t, ctl.run("alarm disarm"), "")
	equal(t, strings.Count(ctl.run("defrag --cluster"), "Finished defragmenting"), 3)
	contains(t, ctl.run("auth status"), "Authentication Status: false")
	equal(t, etcdctlAt(t, cluster.Nodes[0].EtcdAddress).run("put beside 1"), "OK")

	next := cluster.Followers()[0]
	contains(t, ctl.run(fmt.Sprintf("move-leader %x", ids[next.Name])), "Leadership transferred")
	equal(t, cluster.Leader().Name, next.Name)

	for i := range 5 {
		ctl.run(fmt.Sprint("put k", i%2, " v", i))
	}
	ctl.run("compaction 4 --physical")
	before := sameHashes(ctl, 6)
	cluster.KillLeader()
	ctl.run("put k0 later")
	cluster.Revive()
	equal(t, sameHashes(ctl, 6), before)
	if sameHashes(ctl, ctl.revision()) == before {
		t.Fatal("the hash does not depend on the keys")
	}
}

func sameHashes(ctl etcdctl, revision int64) (hash uint32) {
	nodes.Until(ctl.t, "all have one hash", func(context.Context) error {
		said, err := ctl.command(fmt.Sprint("endpoint hashkv -w json --rev ", revision)).Output()
		if err != nil {
			return err
		}
		var all []struct {
			HashKV struct {
				Hash      uint32
				Compacted int64 `json:"compact_revision"`
			}
		}
		must(ctl.t, json.Unmarshal(said, &all))
		if len(all) != 3 || len(slices.Compact(all)) != 1 || all[0].HashKV.Compacted != 4 {
			return fmt.Errorf("%s", said)
		}
		hash = all[0].HashKV.Hash
		return nil
	})
	return hash
}
