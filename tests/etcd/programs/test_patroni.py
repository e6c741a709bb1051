"""Debian's Patroni with two real PostgreSQL servers, on v3 as JSON (`etcd3`) and on v2 (`etcd`)."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import requests

from cluster import PATIENCE, Cluster, reserve_port, soon

# PostgreSQL does not run as root.
USER = "postgres" if os.geteuid() == 0 else None


class Patroni:
    def __init__(
        self, name: str, store: str, cluster: Cluster, folder: Path, login: tuple[str, str] | None = None
    ) -> None:
        """With a login, the keys are stored under the user's name."""
        self.name = name
        self.home = folder / f"{store}-{name}"
        self.home.mkdir()
        if USER:
            shutil.chown(self.home, USER)
        self.programs = max(Path("/usr/lib/postgresql").glob("*/bin/postgres")).parent
        self.port = reserve_port()
        self.api = f"127.0.0.1:{reserve_port()}"
        database = f"127.0.0.1:{self.port}"
        parameters = {"unix_socket_directories": "", "fsync": "off", "shared_buffers": "16MB"}
        credentials = {"username": login[0], "password": login[1]} if login else {}
        settings = {
            "namespace": f"/{login[0]}/" if login else "/service/",
            "scope": store,
            "name": name,
            store: {"hosts": [node.address for node in cluster.nodes], **credentials},
            "restapi": {"listen": self.api, "connect_address": self.api},
            "watchdog": {"mode": "off"},
            "bootstrap": {
                "dcs": {"ttl": 120, "loop_wait": 1, "retry_timeout": 55, "postgresql": {"use_pg_rewind": True}},
                "initdb": ["no-sync", "data-checksums", {"auth": "trust"}],
            },
            "postgresql": {
                "listen": database,
                "connect_address": database,
                "data_dir": str(self.home / "data"),
                "bin_dir": str(self.programs),
                "pgpass": str(self.home / "pgpass"),
                "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}},
                "parameters": parameters,
                "basebackup": ["no-sync", {"checkpoint": "fast"}],
            },
        }
        self.settings = self.home / "patroni.yml"
        self.settings.write_text(json.dumps(settings))
        self.settings.chmod(0o644)
        self.process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        with self.home.with_suffix(".log").open("ab") as log:
            line = ["/usr/bin/patroni", str(self.settings)]
            self.process = subprocess.Popen(line, cwd=self.home, user=USER, stdout=log, stderr=log)

    def crash(self) -> None:
        """Simulates the loss of the machine, so the leader key is not released."""
        if self.process:
            self.process.kill()
            self.process.wait()
            self.process = None
            pid = self.home / "data/postmaster.pid"
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                os.kill(int(pid.read_text().split()[0]), signal.SIGQUIT)
                soon("PostgreSQL has ended", lambda: not pid.exists())

    def answers(self, probe: str) -> bool:
        return requests.get(f"http://{self.api}/{probe}", timeout=PATIENCE).ok

    def renews_its_key(self) -> None:
        """Waits until Patroni has completed at least one more iteration of its loop."""

        def last_seen() -> int:
            return int(requests.get(f"http://{self.api}/patroni", timeout=PATIENCE).json()["dcs_last_seen"])

        now = time.time()
        soon("the key is renewed", lambda: last_seen() > now + 2)

    def sql(self, statement: str) -> str:
        """Returns the rows, or an empty string if the statement fails."""
        line = [str(self.programs / "psql"), f"postgresql://postgres@127.0.0.1:{self.port}", "-XAtc", statement]
        return subprocess.run(line, stdout=subprocess.PIPE, text=True, check=False).stdout.strip()

    def ctl(self, *words: str) -> str:
        return subprocess.check_output(["/usr/bin/patronictl", "-c", str(self.settings), *words], text=True)

    def table(self, *words: str) -> Any:
        return json.loads(self.ctl(*words, "--format", "json"))


@pytest.fixture(params=["etcd3", "etcd"], ids=["v3", "v2"])
def pair(request: pytest.FixtureRequest, cluster: Cluster, folder: Path) -> Iterator[list[Patroni]]:
    both = [Patroni(name, request.param, cluster, folder) for name in ("one", "two")]
    yield both
    for patroni in both:
        patroni.crash()


def test_failover(cluster: Cluster, pair: list[Patroni]) -> None:
    one, two = pair
    rows = "select string_agg(what, ' ' order by what) from notes"
    one.start()
    soon("one is the primary", lambda: one.answers("primary"))
    two.start()
    assert one.sql("create table notes as select 'a' as what") == "SELECT 1"
    soon("two is a replica", lambda: two.answers("replica") and two.sql(rows) == "a")

    cluster.kill_leader()

    # The primary does not change, and a setting reaches the replica through the store.
    one.renews_its_key()
    one.ctl("edit-config", "--force", "--quiet", "--pg", "work_mem=7MB")
    soon("two has the setting", lambda: two.sql("show work_mem") == "7MB")
    assert one.sql("insert into notes values ('b')") == "INSERT 0 1"
    soon("two has the row", lambda: two.sql(rows) == "a b")
    assert {row["Member"]: row["Role"] for row in two.table("list")} == {"one": "Leader", "two": "Replica"}
    assert two.table("history") == []

    # The timeouts so far were long enough for a busy machine. These are the shortest that Patroni accepts.
    one.ctl("edit-config", "--force", "--quiet", "--set", "ttl=20", "--set", "retry_timeout=9", "--pg", "work_mem=8MB")
    soon("both have the times", lambda: one.sql("show work_mem") == two.sql("show work_mem") == "8MB")
    one.renews_its_key()
    one.crash()

    soon("two is the primary", lambda: two.answers("primary") and two.sql("select pg_is_in_recovery()") == "f")
    assert two.sql("insert into notes values ('c')") == "INSERT 0 1"
    one.start()
    soon("one follows two", lambda: one.answers("replica") and one.sql(rows) == "a b c")
    soon("it is history", lambda: [row["New Leader"] for row in one.table("history")][-1:] == ["two"])
