"""Tests what the Helm chart renders, with the `helm` on PATH. Use `deploy/checks/run chart`."""

import json
import re
import shutil
import subprocess
import tempfile
import unittest
from collections.abc import Hashable
from pathlib import Path
from typing import Any

import yaml

Object = dict[str, Any]
ROOT = Path(__file__).resolve().parents[2]
CHART = ROOT / "deploy/helm"
NAME_LABEL = "app.kubernetes.io/name"
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
# These values enable every object.
EVERYTHING: Object = {
    "image": "coracle:test",
    "tls": {"secret": "tls"},
    "dns": {"role": "dns"},
    "serviceAccountAuth": {"issuer": "https://issuer.example"},
    "provision": {"file": "[queues.mail]", "secret": "passwords"},
    "backup": {"destination": "store:backups", "secret": "rclone"},
    "monitoring": {"serviceMonitor": True, "rules": True},
    "networkPolicy": {"enabled": True},
}
RESTORE = {"pod": "coracle-0", "backup": "a.snap"}


class StrictLoader(yaml.CSafeLoader):
    """Rejects duplicate keys, of which Helm silently keeps the last."""

    def construct_mapping(self, node: yaml.MappingNode, deep: bool = False) -> dict[Hashable, Any]:
        keys = [key.value for key, _ in node.value]
        assert len(keys) == len(set(keys)), f"duplicate keys: {keys}"
        return super().construct_mapping(node, deep)


class Release:
    """The rendered objects by `KIND/NAME`, and the pod templates by their owner's name."""

    def __init__(self, values: Object, chart: Path = CHART, version: str = "1.34.3") -> None:
        line = ["helm", "template", "coracle", str(chart), "--kube-version", version, "-f", "-"]
        done = subprocess.run(line, input=json.dumps(values), capture_output=True, text=True)
        if done.returncode != 0:
            raise ValueError(done.stderr)
        assert not re.search("%!|<nil>", done.stdout), done.stdout
        self.objects: dict[str, Object] = {}
        self.pods: dict[str, Object] = {}
        self.jobs: dict[str, Object] = {}
        for it in filter(None, yaml.load_all(done.stdout, StrictLoader)):
            kind, name = it["kind"], it["metadata"]["name"]
            assert self.objects.setdefault(f"{kind}/{name}", it) is it, f"two of {kind}/{name}"
            if kind == "StatefulSet":
                self.pods[name] = it["spec"]["template"]
                self.server: Object = self.pods[name]["spec"]
                assert_consistent(self.server, "data")
            elif kind in ("Job", "CronJob"):
                self.pods[name] = it["spec"].get("jobTemplate", it)["spec"]["template"]
                self.jobs[name] = self.pods[name]["spec"]
                assert_consistent(self.jobs[name])


def render(**values: object) -> Release:
    return Release(EVERYTHING | values)


def names(items: list[Object]) -> list[str]:
    return [it["name"] for it in items]


def containers(spec: Object) -> list[Object]:
    return [*spec.get("initContainers", []), *spec["containers"]]


def assert_consistent(spec: Object, *claims: str) -> None:
    volumes = {*names(spec["volumes"]), *claims}
    for it in containers(spec):
        assert it["image"] and set(names(it.get("volumeMounts", []))) <= volumes, it
        for items in (spec["volumes"], containers(spec), it.get("env", [])):
            assert len(set(names(items))) == len(items), items


class PodSettings(unittest.TestCase):
    def test_maps_are_merged(self) -> None:
        context = {"supplementalGroups": [5], "runAsUser": 1_000_620_000}
        expected = render().server["securityContext"] | context
        for recovery in ({}, RESTORE):
            release = render(podSpec={"securityContext": context}, recovery=recovery)
            for pod in release.pods.values():
                self.assertEqual(pod["spec"]["securityContext"], expected)
                self.assertIsInstance(pod["spec"]["securityContext"]["runAsUser"], int)

    def test_false_and_zero_override(self) -> None:
        spec = {"automountServiceAccountToken": False, "securityContext": {"runAsUser": 0}}
        server = render(podSpec=spec).server
        self.assertFalse(server["automountServiceAccountToken"])
        self.assertFalse(server["securityContext"]["runAsNonRoot"])

    def test_empty_fields_remove_nothing(self) -> None:
        spec: Object = {"securityContext": None, "affinity": {}, "volumes": [], "containers": None}
        self.assertEqual(render(podSpec=spec).server, render().server)

    def test_only_servers_are_spread(self) -> None:
        zone = {"topologyKey": "zone", "labelSelector": {"matchLabels": {NAME_LABEL: "coracle"}}}
        term = {"matchExpressions": [{"key": "pool", "operator": "Exists"}]}
        nodes = {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [term]}}}
        affinity = {**nodes, "podAntiAffinity": {REQUIRED: [zone]}}
        for is_default in (False, True):
            spec = {"affinity": affinity, "topologySpreadConstraints": [zone]}
            release = render(podSpec=spec, antiAffinity=is_default)
            merged = release.server["affinity"]
            self.assertEqual(merged["nodeAffinity"], nodes["nodeAffinity"])
            self.assertEqual(merged["podAntiAffinity"][REQUIRED][is_default:], [zone])
            for job in release.jobs.values():
                self.assertEqual(job["affinity"], nodes)
                self.assertNotIn("topologySpreadConstraints", job)

    def test_containers_and_volumes_are_merged(self) -> None:
        variable = {"name": "CORACLE_LOG_FORMAT", "valueFrom": {"secretKeyRef": {"key": "a"}}}
        mounts = [{"name": name, "mountPath": f"/{name}"} for name in ("extra", "data")]
        spec = {
            "volumes": [{"name": "extra", "emptyDir": {}}],
            "containers": [{"name": "coracle", "env": [variable]}, {"name": "logs", "image": "a"}],
            "initContainers": [
                {"name": "proxy", "image": "a", "volumeMounts": mounts[:1]},
                {"name": "chown", "image": "a", "volumeMounts": mounts},
            ],
        }
        jobs = {"containers": [{"name": "upload", "volumeMounts": mounts[:1]}]}
        release = render(podSpec=spec, volumeMounts=mounts, jobPodSpec=jobs)
        self.assertEqual(names(containers(release.server)), ["proxy", "chown", "coracle", "logs"])
        server = release.server["containers"][0]
        self.assertIn(variable, server["env"])
        own = ["data", "secrets", "tls", "metrics-token"]
        self.assertEqual(names(server["volumeMounts"]), [*own, "extra", "data"])
        backup = containers(release.jobs["coracle-backup"])
        self.assertEqual(names(backup), ["proxy", "save", "upload"])
        self.assertIn(mounts[0], backup[-1]["volumeMounts"])

    def test_servers_and_jobs_have_their_own_settings(self) -> None:
        values = {
            "podSpec": {"nodeSelector": {"arch": "a"}},
            "serverPodSpec": {"nodeSelector": {"disk": "b"}, "serviceAccountName": "servers"},
            "jobPodSpec": {"nodeSelector": {"pool": "c"}},
            "backup": EVERYTHING["backup"] | {"serviceAccountName": "s3"},
        }
        release = render(**values)
        self.assertEqual(release.server["nodeSelector"], {"arch": "a", "disk": "b"})
        for name, job in release.jobs.items():
            self.assertEqual(job["nodeSelector"], {"arch": "a", "pool": "c"})
            self.assertEqual(job.get("serviceAccountName"), "s3" if "backup" in name else None)
        restore = render(**values, recovery=RESTORE).jobs["coracle-recovery"]
        self.assertEqual(restore["nodeSelector"], release.server["nodeSelector"])
        self.assertEqual(restore["serviceAccountName"], "s3")

    def test_labels_and_annotations(self) -> None:
        on, off = {"mesh": "true"}, {"mesh": "false"}
        values = {"podLabels": on, "podAnnotations": on, "service": {"annotations": on}}
        release = render(**values, jobPodLabels=off, jobPodAnnotations=off)
        for name, pod in release.pods.items():
            label, own = ("coracle-job", off) if name in release.jobs else ("coracle", on)
            expected = {"labels": own | {NAME_LABEL: label}, "annotations": own}
            self.assertEqual(pod["metadata"], expected)
        service = release.objects["Service/coracle"]
        self.assertEqual(service["metadata"]["annotations"], on)
        self.assertEqual(service["spec"]["selector"], {NAME_LABEL: "coracle"})


class Jobs(unittest.TestCase):
    def test_hooks_need_the_cluster_only_for_surplus_pods(self) -> None:
        hosts = ["coracle-3.coracle-peers", "coracle-4.coracle-peers", "$(ABOVE_3)"]
        expected = [["--if-surplus", f"--if-resolves={it}"] for it in hosts]
        for replicas, host in {3: hosts[0], 4: "coracle-peers"}.items():
            installed = render(replicas=replicas).objects["ConfigMap/coracle-replicas"]
            self.assertEqual(installed["data"]["ABOVE_3"], host)
        for hook, values in (
            ("pre-upgrade", {}),
            ("pre-upgrade", {"requireHealthy": True, "manualRollout": True}),
            ("pre-rollback", {"requireHealthy": True}),
        ):
            job = render(**values).jobs[f"coracle-{hook}"]
            self.assertEqual([it["args"][4:] for it in containers(job)], expected)
        (strict,) = containers(render(requireHealthy=True).jobs["coracle-pre-upgrade"])
        self.assertEqual(strict["args"][4:], ["--if-resolves=coracle-peers"])

    def test_success_policy_needs_kubernetes_1_31(self) -> None:
        for version, has_policy in {"1.30.9": False, "1.31.0-vendor.1": True}.items():
            job = Release(EVERYTHING, version=version).objects["Job/coracle-reapply"]
            self.assertEqual("successPolicy" in job["spec"], has_policy)

    def test_only_a_rollback_skips_rejected_objects(self) -> None:
        variable = {"name": "CORACLE_APPLY_BEST_EFFORT", "value": "true"}
        jobs = render().jobs
        skipping = [name for name, it in jobs.items() if variable in it["containers"][0]["env"]]
        self.assertEqual(skipping, ["coracle-reapply"])

    def test_recovery_waits_for_the_server_of_its_volume(self) -> None:
        jobs = render(recovery=RESTORE).jobs
        for name, pod in {"coracle-recovery": "coracle-0", "coracle-2-reset": "coracle-2"}.items():
            (rule,) = jobs[name]["affinity"]["podAntiAffinity"][REQUIRED]
            self.assertEqual(list(rule["labelSelector"]["matchLabels"].values()), [pod])

    def test_backups_create_no_bucket(self) -> None:
        (upload,) = render().jobs["coracle-backup"]["containers"]
        self.assertIn({"name": "RCLONE_S3_NO_CHECK_BUCKET", "value": "true"}, upload["env"])


class Values(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def parent_chart(self) -> Path:
        """Create an application whose objects have the release's name."""
        parent = self.folder / "cora"
        subprocess.check_output(["helm", "create", parent])
        shutil.copytree(CHART, parent / "charts/coracle")
        return parent

    def test_invalid_values_are_rejected(self) -> None:
        cases: dict[str, Object] = {
            "replica": {"replica": 5},
            "initialMembers": {"replicas": 2},
            "could bootstrap again": {"initialMembers": 1},
            "REMOTE:PATH": {"backup": {"destination": "bucket/coracle"}},
            "must be one of": {"recovery": {"pod": "coracle-3"}},
            "need recovery.pod": {"recovery": {"backup": "a.snap"}},
            "selectors use it": {"jobPodLabels": {NAME_LABEL: "coracle"}},
            "fullnameOverride": {"fullnameOverride": "a.b"},
        }
        for message, values in cases.items():
            self.assertRaisesRegex(ValueError, message, Release, values)

    def test_variables_become_strings(self) -> None:
        env = {"CORACLE_QUOTA": 2_000_000_000, "CORACLE_AUTO_REPLACE": False, "CORACLE_JOIN": ""}
        variables = render(env=env).server["containers"][0]["env"]
        for name, value in zip(env, ("2000000000", "false", ""), strict=True):
            self.assertIn({"name": name, "value": value}, variables)

    def test_sections_may_be_empty(self) -> None:
        defaults = yaml.load((CHART / "values.yaml").read_text(), StrictLoader)
        empty = {key: None for key, it in defaults.items() if isinstance(it, dict | list)}
        expected = Release({"resources": None, "jobResources": None}).objects
        self.assertEqual(Release(empty).objects, expected)
        Release(empty | {"recovery": {"pod": "coracle-0", "args": None}})
        Release({"coracle": empty | {"fullnameOverride": "locks"}}, self.parent_chart())

    def test_a_subchart_uses_only_its_own_name(self) -> None:
        parent = self.parent_chart()
        for recovery in ({}, RESTORE | {"pod": "locks-0"}):
            values = EVERYTHING | {"fullnameOverride": "locks", "recovery": recovery, "user": None}
            objects = Release({"coracle": values, "global": {"a": 1}}, parent).objects
            self.assertIn("Service/coracle", objects)
            for name, it in Release(values).objects.items():
                self.assertIn("/locks", name)
                # Without a cluster to look it up in, the token is new each time.
                self.assertEqual(objects[name] == it, name != "Secret/locks-metrics", name)
                self.assertNotRegex(json.dumps(it), r'coracle(-\d|-peers|:7070)|/name": "coracle')

    def test_released_installations_keep_their_servers(self) -> None:
        table = (ROOT / "tests/releases/table.txt").read_text()
        tree = table.splitlines()[-1].split()[1] + ":deploy"
        archive = subprocess.check_output(["git", "-C", ROOT, "archive", tree])
        subprocess.run(["tar", "-xC", self.folder], input=archive, check=True)
        # With --reuse-values, the new templates get the old defaults.
        reused = shutil.copytree(CHART, self.folder / "reused")
        shutil.copy(self.folder / "helm/values.yaml", reused)
        spec = {"nodeSelector": {"a": "1"}, "serviceAccountName": "own"}
        # A ServiceMonitor adds its token to the servers, as the changelog says.
        changes = {"podSpec": spec, "user": None, "monitoring": {"rules": True}}
        for values in ({"image": "a"}, EVERYTHING | changes):
            old = Release(values, self.folder / "helm")
            for new in (Release(values), Release(values, reused)):
                for name, it in old.objects.items():
                    if it["kind"] not in ("Job", "CronJob", "ConfigMap", "PrometheusRule"):
                        self.assertEqual(new.objects[name], it)
                for name, job in old.jobs.items():
                    for field in spec:
                        self.assertEqual(new.jobs[name].get(field), job.get(field))

    def test_the_scraper_and_the_servers_have_the_same_token(self) -> None:
        release = render()
        (endpoint,) = release.objects["ServiceMonitor/coracle"]["spec"]["endpoints"]
        name, key = (endpoint["authorization"]["credentials"][it] for it in ("name", "key"))
        self.assertGreater(len(release.objects[f"Secret/{name}"]["data"][key]), 40)

        server = release.server["containers"][0]
        volumes = {it["secret"]["secretName"]: it["name"] for it in release.server["volumes"]}
        paths = {it["name"]: it["mountPath"] for it in server["volumeMounts"]}
        file = f"{paths[volumes[name]]}/{key}"
        self.assertIn({"name": "CORACLE_METRICS_TOKEN_FILE", "value": file}, server["env"])

    def test_the_chart_contains_the_alert_rules(self) -> None:
        self.assertEqual([it for it in CHART.rglob("*") if it.is_symlink()], [])
        rules = yaml.load((ROOT / "deploy/monitoring/alerts.yml").read_text(), StrictLoader)
        self.assertEqual(render().objects["PrometheusRule/coracle"]["spec"], rules)


if __name__ == "__main__":
    unittest.main()
