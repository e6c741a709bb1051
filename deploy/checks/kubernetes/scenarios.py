"""The scenarios. Each gets its own namespace, with the manual's Secret."""

import json
import os
import re
import secrets
import subprocess
import textwrap
from pathlib import Path

from commands import ROOT, request, run, soon, start

from .clients import clients
from .control_plane import GATEWAY, URL
from .installation import Installation, assert_fails, manual, released_commit
from .repairs import account, majority, provisioning, released, single, triple
from .stress import frozen, memory

# A native sidecar, to which the annotation makes the script `intercept` redirect the pod's ports.
SIDECAR = {
    "name": "proxy",
    "image": "proxy:local",
    "restartPolicy": "Always",
    "env": [{"name": "POD_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}],
    "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
}
# An ID like those that OpenShift assigns to pods that name no user.
ASSIGNED_ID = 1_000_620_000


def chart(site: Installation) -> None:
    site.step("the alert rules, and a hook before the installation")
    template = "helm template coracle deploy/helm"
    site.shell("helm lint --strict deploy/helm --set monitoring.serviceMonitor=true")
    rules = site.shell(f"{template} --set monitoring.rules=true -s templates/monitoring.yaml")
    Path("deploy/monitoring/alerts.yml").write_text(textwrap.dedent(rules.split("\nspec:\n")[1]))
    site.shell("promtool test rules deploy/monitoring/alerts.test.yml")
    # Argo CD does this.
    hooks = site.shell(f"{template} -f values.yaml -s templates/scale-down.yaml").split("---\n")
    run("kubectl", "create", "-f", "-", stdin=next(it for it in hooks if "pre-upgrade" in it))
    site.shell("kubectl wait --for condition=complete job/coracle-pre-upgrade --timeout 4m")


def lifecycle(site: Installation) -> None:
    site.deploy()
    assert site.server(0).status_of(7070, "/v1/kv/a") == 401
    assert site.server(0).metrics()['coracle_open{door="peers"}'] == 0
    with clients(site):
        site.step("reapply")
        site.deploy("--set requireHealthy=true")
        assert len(site.pods()) == 3
        site.step("upgrade")
        site.deploy(image="coracle:newer")
        for replicas in (5, 3, 5):
            site.step(f"scale to {replicas}")
            if replicas == 3:
                site.server(0).coracle("cluster", "transfer", "coracle-4")
            site.deploy(replicas=replicas)
        assert len(site.pods("coracle-[012]")) == 6, "only the upgrade restarts pods"
        site.step("drain the leader's machine")
        machine = site.pods(site.leader())[-1].spec["nodeName"]
        site.shell(f"kubectl drain {machine} --timeout 4m")
        site.settle()
        site.shell(f"kubectl uncordon {machine}")
        site.step("scale to 3 during an upgrade")
        site.deploy(replicas=3, image="coracle:new")
        replace_volume(site)


def replace_volume(site: Installation) -> None:
    site.step("lose one volume")
    old = site.members()["coracle-0"]["id"]
    site.lose_volumes(0)
    site.settle()
    assert site.members()["coracle-0"]["id"] != old


def start_object_store() -> subprocess.Popen[bytes]:
    """Start SeaweedFS, and configure rclone for it, here and in rclone.env."""
    key = secrets.token_hex()
    credentials = [{"accessKey": "backup", "secretKey": key}]
    identity = {"name": "backup", "credentials": credentials, "actions": ["List", "Read", "Write"]}
    Path("s3.json").write_text(json.dumps({"identities": [identity]}))
    flags = f"-dir . -ip {GATEWAY} -master.volumeSizeLimitMB 16 -s3 -s3.config s3.json"
    server = start(f"weed server {flags}")
    settings = {"TYPE": "s3", "PROVIDER": "SeaweedFS", "ENDPOINT": f"http://{GATEWAY}:8333"}
    settings |= {"ACCESS_KEY_ID": "backup", "SECRET_ACCESS_KEY": key}
    settings = {f"RCLONE_CONFIG_STORE_{name}": value for name, value in settings.items()}
    os.environ.update(settings)
    Path("rclone.env").write_text("\n".join(map("=".join, settings.items())))
    soon("SeaweedFS responds", lambda: request(GATEWAY, 8333, "/")[0])
    run("weed", "shell", "-master", f"{GATEWAY}:9333", stdin="s3.bucket.create -name backups\n")
    return server


def disasters(site: Installation) -> None:
    store = start_object_store()
    directory = "store:backups/coracle"
    site.deploy(backup={"destination": directory, "secret": "rclone", "schedule": "0 0 29 2 *"})
    site.step("back up")
    soon("a write succeeds", site.write)
    site.shell(*manual("Back up"), "coracle snapshot verify today.snap")
    (backup,) = run("rclone", "-q", "lsf", directory).split()
    soon("a write succeeds", site.write)
    later = site.acknowledged[-1]
    site.server(2).coracle("kv", "get", later)

    site.step("lose two volumes")
    site.lose_volumes(0, 1)
    soon("no pod is ready", lambda: site.server(2).status_of(7072, "/readyz") == 503)
    outage = ["--url=http://coracle-peers:7070", "--token-file=/etc/coracle/admin.token"]
    assert site.server(0).coracle("kv", "get", later, "--stale", *outage) == "yes"
    assert not site.write()
    trial, _, first, logs, *rest = manual("Recover from a lost majority")
    site.step("choose a pod without data, then try the survivor, then recover it")
    assert_fails(first.replace("coracle-2", "coracle-0"), "coracle-recovery")
    assert "nothing was recovered" in site.shell(logs)
    assert "last log entry" in site.shell(trial, logs)
    survivor = site.volume(2)
    assert not (survivor / "data.old-1").exists()
    site.shell(first, logs, *rest)
    site.settle()
    site.assert_no_write_is_lost()
    assert (survivor / "data.old-1/IDENTITY").exists()

    site.step("lose all volumes, and restore over the empty cluster that starts")
    site.lose_volumes(0, 1, 2)
    site.settle()
    site.shell(*(line.replace("FILE", backup) for line in manual("Restore on Kubernetes")[3:]))
    site.settle()
    site.acknowledged.remove(later)
    site.assert_no_write_is_lost()
    assert site.server(2).status_of(7070, f"/v1/kv/{later}", token=site.token) == 404
    assert all((site.volume(it) / "data.old-1/IDENTITY").exists() for it in range(3))
    store.kill()


def apply_manifest(site: Installation, manifest: str, image: str) -> None:
    run("kubectl", "apply", "-f", "-", stdin=re.sub("image: .*", f"image: {image}", manifest))
    site.shell("kubectl rollout status statefulset/coracle --timeout 10m")
    site.settle()


def install_released(site: Installation) -> None:
    """Install the previous release's manifest."""
    text = run("git", "-C", ROOT, "show", f"{released_commit()}:deploy/kubernetes/coracle.yaml")
    apply_manifest(site, text, "coracle:released")


def manifest(site: Installation) -> None:
    install_released(site)
    with clients(site):
        site.step("apply the new manifest twice over the released one")
        for _ in range(2):
            apply_manifest(site, Path("deploy/kubernetes/coracle.yaml").read_text(), "coracle:new")
            assert len(site.pods()) == 6


def adoption(site: Installation) -> None:
    install_released(site)
    with clients(site):
        site.step("move from the released manifest to the chart")
        site.shell(*manual("Move from the manifest to the chart"))
        site.settle()
        assert len(site.pods()) == 6
        site.deploy(replicas=4)
        replace_volume(site)


def downgrade(site: Installation) -> None:
    install_released(site)
    site.values["env"] = {"CORACLE_HOLD_LEVEL": True}
    with clients(site):
        site.step("upgrade the previous release with the chart, and hold its feature level")
        site.shell(*manual("Move from the manifest to the chart"))
        site.settle()
        site.step("return to its image")
        site.deploy(image="coracle:released", env={})
        assert released_commit()[:7] in site.server(0).coracle("--version")


def tls(site: Installation) -> None:
    site.step("install with TLS and sidecar proxies")
    site.shell(*(line.replace("NAMESPACE", site.namespace) for line in manual("Enable TLS")[:-1]))
    site.values |= {"podAnnotations": {"sidecar": "true"}, "podSpec": {"initContainers": [SIDECAR]}}
    site.deploy(tls={"secret": "tls"}, replicas=4)
    in_pod = ["nsenter", f"--net={site.server(0).process()}/ns/net"]
    assert "REDIRECT" in run(*in_pod, "iptables-save"), "the proxy is bypassed"
    assert site.server(0).status_of(7070, "/livez") != 200
    site.step("scale down, forbid a bootstrap, and change the user ID")
    site.values["podSpec"]["securityContext"] = {"runAsUser": ASSIGNED_ID, "fsGroup": ASSIGNED_ID}
    site.deploy(replicas=3, initialMembers=0, user=None)
    assert f"Uid:\t{ASSIGNED_ID}\t" in (site.server(1).process() / "status").read_text()
    replace_volume(site)
    site.step("run commands in the pods")
    site.shell(manual("Back up")[-1], "coracle snapshot verify today.snap")
    health = ["coracle", "cluster", "health"]
    soon("all members are healthy", lambda: site.server(1).execute(*health).returncode == 0)
    site.server(1).coracle("token", "rescue", "/var/lib/coracle/new.token")
    site.server(1).coracle("cluster", "members", "--token-file=/var/lib/coracle/new.token")


def workloads(site: Installation) -> None:
    site.step("install with service-account authentication, provisioning and DNS")
    file = f"""
        [roles.web]
        allow = ["write services/web", "read services/web"]
        [users."system:serviceaccount:{site.namespace}:default"]
        roles = ["web"]
    """
    site.values |= {"serviceAccountAuth": {"issuer": URL}, "networkPolicy": {"enabled": True}}
    for _ in range(2):
        site.deploy(provision={"file": file}, dns={"role": "web"})

    def register(token: str) -> int | None:
        path, body = "/v1/services/web/instances/a?ttl=10m", '{"address":"203.0.113.7"}'
        return request(site.address, 7070, path, token=token.strip(), put=body)[0]

    token = site.shell("kubectl create token default --audience coracle")
    soon("the token is accepted", lambda: register(token) in (200, 201))
    assert register(site.shell("kubectl create token default")) == 401
    assert register(site.shell("kubectl create token default --audience coracle -n default")) == 401
    query = f"dig +short @{site.address} web.service.coracle"
    soon("DNS answers", lambda: site.shell(query, f"{query} +tcp").split() == ["203.0.113.7"] * 2)


SCENARIOS = {
    it.__name__: it for it in (chart, lifecycle, disasters, manifest, adoption, tls, workloads)
}
SCENARIOS |= {it.__name__: it for it in (single, triple, provisioning, majority, released)}
SCENARIOS |= {it.__name__: it for it in (account, downgrade, frozen, memory)}
SCENARIOS |= {f"{it.__name__}-helm3": it for it in (single, triple, provisioning, released)}
