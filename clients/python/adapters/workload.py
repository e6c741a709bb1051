"""The application under test. Each task reports its runs as lines of the file `JOURNAL`.

`SETTINGS` has Celery's settings as JSON. The tests make their own instance with `make_app`.
"""

import json
import os
import signal
import time
from pathlib import Path

from celery import Celery, Task, shared_task
from celery.exceptions import Reject
from kombu import Exchange, Queue
from kombu.common import Broadcast


def make_app(settings):
    app = Celery("workload")
    app.conf.update(
        result_backend="rpc://",
        broker_transport="coracle_client.celery:Transport",
        accept_content=["json", "pickle", "msgpack"],
        task_queues=[
            Queue("celery", routing_key="celery"),
            Queue("größe 大", Exchange("größe"), routing_key="größe"),
            Queue("feeds", Exchange("media", type="topic"), routing_key="feed.#"),
            Broadcast("everyone"),
        ],
    )
    app.conf.update(settings)
    return app


def record(line):
    with Path(os.environ["JOURNAL"]).open("a") as journal:
        journal.write(f"{line}\n")


@shared_task
def echo(value):
    return value


@shared_task
def large(size: int, fails: bool = False) -> str:
    if fails:
        raise ValueError("x" * size)
    return "x" * size


@shared_task(ignore_result=True)
def note(name):
    record(name)


@shared_task(ignore_result=True)
def relay(name):
    note.delay(name)


@shared_task(acks_late=True, ignore_result=True)
def hold(name):
    """Runs until the file `name` exists beside the journal."""
    record(f"start {name}")
    while not Path(os.environ["JOURNAL"]).with_name(name).exists():
        time.sleep(0.05)
    record(f"end {name}")


@shared_task(bind=True)
def gated(self: Task, name: str, then: str = "return") -> str:
    """Waits like `hold`, and then returns, fails, retries once or sends a `note`."""
    hold(name)
    if then == "fail":
        raise KeyError(name)
    if then == "retry" and not self.request.retries:
        raise self.retry(countdown=0)
    if then == "send":
        note.delay(f"sent by {name}")
    return name


@shared_task(bind=True, max_retries=5)
def flaky(self, countdown=0.1):
    if self.request.retries < 2:
        raise self.retry(countdown=countdown)
    return self.request.retries


@shared_task(bind=True, acks_late=True, ignore_result=True)
def picky(self):
    """Requeues its first delivery, and rejects the second for good."""
    is_redelivered = self.request.delivery_info["redelivered"]
    record(f"redelivered={is_redelivered}")
    raise Reject("no", requeue=not is_redelivered)


@shared_task(bind=True, acks_late=True, reject_on_worker_lost=True)
def crash_once(self):
    if not self.request.delivery_info["redelivered"]:
        os.kill(os.getpid(), signal.SIGKILL)
    return "survived"


if "SETTINGS" in os.environ:
    app = make_app(json.loads(os.environ["SETTINGS"]))
