"""Scenarios that break a release, and then repair it as the manual describes."""

import json
from pathlib import Path

from commands import ROOT, run, soon

from .control_plane import GATEWAY
from .installation import (
    CORDON,
    INVALID,
    UNCORDON,
    Installation,
    assert_fails,
    manual,
    released_commit,
    values_of,
)

UPGRADE = "helm upgrade coracle deploy/helm -f values.yaml"
# The chart sets the first variable itself, so it is changed, while the second is added.
CHANGED, ADDED = f"env.CORACLE_LOG_FORMAT={INVALID}", f"env.CORACLE_QUOTA={INVALID}"


def revision(site: Installation) -> str:
    """Return the latest revision, which must have succeeded."""
    latest = json.loads(site.shell("helm history coracle --output json"))[-1]
    assert latest["status"] == "deployed", latest
    return str(latest["revision"])


def roll_back(site: Installation, target: str, heading: str = "Roll back") -> None:
    commands = [line for line in manual(heading) if line.startswith("helm")]
    site.shell(*(line.replace("REVISION", target) for line in commands))
    revision(site)


def break_release(site: Installation, setting: str) -> None:
    """Leave a failed revision, whose newest pod crashes. Without hooks, the wait can be short."""
    site.shell()
    assert_fails(f"{UPGRADE} --install --no-hooks --wait --timeout 10s --set {setting}", "Error")
    soon("a pod crashes", lambda: site.pods() and site.pods()[-1].restarts)


def repair_by_hand(site: Installation, *ordinals: int) -> None:
    pods = " ".join(f"coracle-{it}" for it in ordinals)
    *first, last = manual("Repair pods by hand")
    site.shell(*(line.replace("POD...", pods) for line in first))
    site.settle()
    site.shell(last)


def break_and_repair(site: Installation, replicas: int) -> None:
    site.values |= {"replicas": replicas, "initialMembers": replicas}
    site.step("install with an invalid setting, and repair the pods")
    break_release(site, ADDED)
    repair_by_hand(site, *range(replicas))
    soon("a write succeeds", site.write)
    healthy, good = [site.server(it) for it in range(replicas - 1)], revision(site)

    site.step("upgrade with an invalid setting, and roll back")
    break_release(site, ADDED)
    roll_back(site, good)
    site.settle()
    site.step("upgrade with an invalid setting, and correct the values")
    break_release(site, CHANGED)
    site.shell(*manual("Correct the values"))
    site.settle()
    site.assert_no_write_is_lost()
    assert all(it.is_running for it in healthy), "a healthy server was stopped"


def single(site: Installation) -> None:
    # On the server's machine, only the chart's anti-affinity makes a recovery wait for the server.
    site.values["podSpec"] = {"nodeSelector": {"kubernetes.io/hostname": "machine-0"}}
    break_and_repair(site, 1)
    site.step("recover while the server is still stopping")
    commands = manual("Recover from a lost majority")[2:]
    site.shell(*(line.replace("coracle-2", "coracle-0") for line in commands))
    site.settle()
    site.assert_no_write_is_lost()


def triple(site: Installation) -> None:
    # Each zone has a server, so Jobs that inherit this rule find no machine.
    affinity = values_of("Pod settings")["serverPodSpec"]["affinity"]
    site.values |= {"antiAffinity": False, "podSpec": {"affinity": affinity}}
    break_and_repair(site, 3)


def provisioning(site: Installation) -> None:
    def deploy(limit: int) -> str:
        file = f"""[versioning."config/"]\nkeep = {limit}
            [topics.news]\nmax_messages = {limit}
            [topics.other]\nmax_messages = {limit}
            [roles.web]\nallow = ["read kv/{limit}"]"""
        site.deploy(replicas=1, initialMembers=1, provision={"file": file})
        return revision(site)

    site.step("raise limits and change a role, and roll back")
    low = deploy(2)
    deploy(50)
    for _ in range(3):
        site.server(0).coracle("topic", "pub", "news", "hello")
    roll_back(site, low)
    assert "kv/2" in site.server(0).coracle("role", "show", "web")
    for topic, limit in {"news": 50, "other": 2}.items():
        shown = json.loads(site.server(0).coracle("topic", "show", topic))
        assert shown["config"]["max_messages"] == limit, shown
    log = site.shell("kubectl logs job/coracle-reapply")
    assert "topics.news" in log and 'versioning."config/"' in log and "warning" in log, log
    assert not site.pods("coracle-(cleanup|reapply)-[12]-.*")

    site.step("roll back to a file that cannot be parsed")
    assert_fails(f"{UPGRADE} --set provision.file=[", "coracle-provision")
    roll_back(site, str(int(low) + 3))
    assert len(site.pods("coracle-reapply-1-.*")) == 1

    site.step("roll back while the Jobs have no token")
    site.shell("kubectl delete secret coracle")
    roll_back(site, low)
    assert "unauthenticated" in site.pods("coracle-reapply-.*")[-1].log()
    assert site.pods("coracle-cleanup-1-.*")


def account(site: Installation) -> None:
    site.deploy(replicas=1, initialMembers=1)
    site.step("create the pods' service account in the upgrade that first uses it")
    created = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "own"}}
    Path("deploy/helm/templates/account.yaml").write_text(json.dumps(created))
    site.deploy(podSpec={"serviceAccountName": "own"})
    assert site.pods()[-1].spec["serviceAccountName"] == "own"
    site.step("a rollback deletes it again")
    roll_back(site, "1")
    site.settle()


def majority(site: Installation) -> None:
    # A hook that must fail gives up soon.
    env = [{"name": "CORACLE_TIMEOUT", "value": "20s"}]
    site.values["jobPodSpec"] = {
        "initContainers": [{"name": f"surplus-{it}", "env": env} for it in (2, 3)],
        "containers": [{"name": "coracle", "env": env}],
    }
    site.deploy(replicas=2, initialMembers=2)
    small = revision(site)
    site.deploy(replicas=4)
    large = revision(site)

    # DNS usually still reports the new pods as missing.
    site.step("a rollback must not remove members while a remaining one is down")
    site.shell(CORDON, "kubectl delete pod coracle-1")
    # The Jobs need a machine, but no server can share this one.
    site.shell(f"kubectl uncordon {site.server(0).spec['nodeName']}")
    assert_fails(f"helm rollback coracle {small}", "coracle-pre-rollback")
    assert "must remain" in site.pods("coracle-pre-rollback-.*")[-1].log()
    assert len(site.members()) == 4
    roll_back(site, large, "Unblock a pending release")
    site.shell(UNCORDON)
    site.settle()

    site.step("it removes them without the ConfigMap, while the first surplus pod has no DNS name")
    site.shell("kubectl delete configmap coracle-replicas")
    site.shell(CORDON, "kubectl delete pod coracle-2")
    site.shell(f"kubectl uncordon {site.server(0).spec['nodeName']}")
    lookup = f"dig +short @{GATEWAY} coracle-2.coracle-peers.{site.namespace}.svc.cluster.local"
    soon("the name is gone", lambda: not site.shell(lookup))
    roll_back(site, small)
    assert "removed coracle-2" in site.pods("coracle-pre-rollback-.*")[-1].log("surplus-3")
    site.values["replicas"] = 2
    site.settle()


def released(site: Installation) -> None:
    site.step("upgrade from the previous release's chart and back, without a restart")
    Path("old").mkdir()
    run("git", "-C", ROOT, "archive", "-o", Path.cwd() / "old.tar", f"{released_commit()}:deploy")
    site.values |= {"replicas": 1, "initialMembers": 1, "podSpec": {"enableServiceLinks": False}}
    site.shell("tar -xf old.tar -C old", "helm install coracle old/helm -f values.yaml --wait")
    site.deploy()
    site.shell(manual("Repair pods by hand")[0])
    roll_back(site, "1")
    assert len(site.pods()) == 1

    site.step("take the admin token from the servers, and add a member")
    heading = "Keep the admin token from the servers"
    site.values |= values_of(heading)
    site.shell(*manual(heading), f"{UPGRADE} --wait --set replicas=2")
    members = ["cluster", "members", "--token-file=/etc/coracle/join.token"]
    soon("both vote", lambda: site.server(0).coracle(*members).count('"voter"') == 2)
