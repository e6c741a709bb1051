"""A DAG that runs once. Its second task writes the result of its first to the file `JOURNAL`."""

import os
from datetime import UTC, datetime
from pathlib import Path

from airflow.sdk import DAG, task


@task
def produce() -> str:
    return "relayed"


@task
def record(line: str) -> None:
    Path(os.environ["JOURNAL"]).write_text(line)


with DAG("relay", schedule="@once", start_date=datetime(2020, 1, 1, tzinfo=UTC)):
    record(produce())
