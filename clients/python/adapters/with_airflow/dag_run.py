"""Runs a DAG with Airflow's scheduler, API server and Celery worker, with the manual's settings."""

import contextlib
import json
import os
import secrets
import sqlite3
import subprocess
import sys
from pathlib import Path

from cluster import Cluster, wait_for
from conftest import Worker

from coracle_client import Coracle

AIRFLOW = [sys.executable, "-m", "airflow"]


def environment(home: Path, broker_url: str, api: str) -> dict[str, str]:
    host, port = api.split(":")
    settings = {
        "CORE__EXECUTOR": "CeleryExecutor",
        "CELERY__BROKER_URL": broker_url,
        "CELERY__RESULT_BACKEND": "coracle://",
        "CELERY__OPERATION_TIMEOUT": "10",
        "CELERY__EXTRA_CELERY_CONFIG": json.dumps(
            {"broker_transport": "coracle_client.celery:Transport"}
        ),
        "CORE__DAGS_FOLDER": str(Path(__file__).with_name("dags")),
        "CORE__DAGS_ARE_PAUSED_AT_CREATION": "False",
        "CORE__LOAD_EXAMPLES": "False",
        "CORE__EXECUTION_API_SERVER_URL": f"http://{api}/execution/",
        "API__HOST": host,
        "API__PORT": port,
        "API_AUTH__JWT_SECRET": secrets.token_hex(64),
    }
    inherited = {k: it for k, it in os.environ.items() if not k.startswith("AIRFLOW")}
    own = {"AIRFLOW_HOME": str(home), "JOURNAL": str(home / "journal"), "C_FORCE_ROOT": "1"}
    return inherited | own | {f"AIRFLOW__{k}": it for k, it in settings.items()}


def test_a_dag_runs(tmp_path: Path, broker_url: str, coracle: Coracle, cluster: Cluster) -> None:
    env, programs = environment(tmp_path, broker_url, cluster.reserve_address()), []
    for command in ("db migrate", "dags reserialize"):
        subprocess.run([*AIRFLOW, *command.split()], env=env, check=True)

    def start(command: str, ready: str) -> None:
        log = tmp_path / f"{command.split()[0]}.log"
        programs.append(Worker([*AIRFLOW, *command.split()], log, env=env))
        wait_for(lambda: ready in last_log())

    def last_log() -> str:
        assert all(it.process.poll() is None for it in programs)
        return programs[-1].log()

    def run_states() -> list[str]:
        with contextlib.closing(sqlite3.connect(tmp_path / "airflow.db")) as database:
            return [state for (state,) in database.execute("SELECT state FROM dag_run")]

    try:
        start("api-server --apps execution", "Application startup complete")
        start("celery worker --concurrency 1 --skip-serve-logs", " ready.")
        start("scheduler --skip-serve-logs", "Starting the scheduler")
        # Tasks report to the API server, but this line comes from the result backend.
        wait_for(lambda: "executor event with state success" in last_log())
        wait_for(lambda: run_states() == ["success"])
        wait_for(lambda: last_log().count("executor event with state success") == 2)
        assert (tmp_path / "journal").read_text() == "relayed"
        assert coracle.kv.count("celery.results/task/") == 2
    finally:
        for program in programs:
            program.kill()
            print(program.log())
