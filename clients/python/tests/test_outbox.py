"""The outbox recipe publishes each row once and with its trace, whenever its relay is killed."""

import contextlib
import runpy
import signal
import sqlite3
from collections.abc import Iterator
from pathlib import Path

import pytest
from conftest import DEADLINE, python

import coracle_client as cc

EXAMPLE = Path(__file__).parents[1] / "examples/outbox.py"
EVENTS = [(f"order/{it}", f"00-{it:032x}-{it:016x}-01") for it in range(1, 451)]

RELAY = """
import itertools, os, runpy, signal, sqlite3, sys
from coracle_client import Coracle
from coracle_client.transport.routes import Routes

example, database, fatal_step = sys.argv[1:]
steps = itertools.count(1)
exchange = Routes.exchange

def step():
    if next(steps) == int(fatal_step):
        os.kill(os.getpid(), signal.SIGKILL)

async def exchange_in_steps(*arguments, **options):
    step()
    response = await exchange(*arguments, **options)
    step()
    return response

Routes.exchange = exchange_in_steps
db = sqlite3.connect(database, timeout=60)
db.set_trace_callback(lambda statement: statement == "COMMIT" and step())
relay_batch = runpy.run_path(example)["relay_batch"]
with Coracle() as c:
    while relay_batch(c, db):
        pass
"""


@pytest.fixture
def database(tmp_path: Path, coracle: cc.Coracle) -> Iterator[Path]:
    """Fills an outbox, and checks afterwards that exactly its rows were published."""
    recipe = runpy.run_path(str(EXAMPLE))
    path = tmp_path / "shop.db"
    with contextlib.closing(sqlite3.connect(path)) as db:
        db.execute(recipe["SCHEMA"])
        with db:
            for body, trace in EVENTS:
                recipe["add_event"](db, "orders", body, trace)

        yield path

        assert db.execute("SELECT * FROM outbox").fetchall() == []

    subscription = coracle.topic("orders").subscription("billing")
    subscription.configure(start="first", visibility="1h")
    jobs: list[cc.Job] = []
    while received := subscription.receive(100, wait=0):
        jobs += received
    assert [(it.value.text(), it.traceparent) for it in jobs] == EVENTS


def test_a_relay_survives_a_kill_at_each_step(database: Path) -> None:
    # A round has five steps: around the read, before the deletion commits, around the transaction.
    # The first round has no deletion.
    for fatal_step in 3, 4, 1, 2, 3, 4, 5, 5:
        with python("-c", RELAY, EXAMPLE, database, str(fatal_step)) as relay:
            assert relay.wait(DEADLINE) == -signal.SIGKILL

    with python("-c", RELAY, EXAMPLE, database, "0") as relay:
        assert relay.wait(DEADLINE) == 0


def test_concurrent_relays_do_not_repeat_a_row(database: Path, coracle: cc.Coracle) -> None:
    relay_batch = runpy.run_path(str(EXAMPLE))["relay_batch"]

    class Overtaken(sqlite3.Connection):
        """Lets another relay publish the rows that this one is about to select."""

        def execute(self, *arguments: object) -> sqlite3.Cursor:
            with contextlib.closing(sqlite3.connect(database)) as other:
                relay_batch(coracle, other)
            return super().execute(*arguments)

    with contextlib.closing(sqlite3.connect(database, factory=Overtaken)) as db:
        while relay_batch(coracle, db):
            pass
