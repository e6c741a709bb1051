"""Sends orders to three workers that crash and fail, and checks that each is billed once."""

import contextlib
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

from coracle_client import Coracle, Value
from coracle_client.testing import Server

WORKERS = 3
TIMEOUT = 120
RATES = {"EUR": 100, "CHF": 105}
ORDERS: list[dict[str, str | int]] = [
    {"id": 1, "amount": 11, "currency": "EUR", "behavior": "always_crash"},
    {"id": 2, "amount": 12, "currency": "EUR", "behavior": "crash_once"},
    {"id": 3, "amount": 13, "currency": "EUR", "behavior": "fail_once"},
    {"id": 4, "amount": 14, "currency": "CHF"},  # Its exchange rate is missing at first.
    *({"id": n, "amount": 10 + n, "currency": "EUR"} for n in range(5, 31)),
]


class Supervisor:
    """Keeps the workers running, as systemd or Kubernetes would."""

    def __init__(self, run: str) -> None:
        self._command = [sys.executable, str(Path(__file__).with_name("worker.py")), run]
        self._workers = [subprocess.Popen(self._command) for _ in range(WORKERS)]
        self.restarts = 0

    def run_until(self, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + TIMEOUT
        while not condition():
            expect(time.monotonic() < deadline, f"the queue did not empty within {TIMEOUT} s")
            for index, worker in enumerate(self._workers):
                if worker.poll() is not None:
                    self._workers[index] = subprocess.Popen(self._command)
                    self.restarts += 1
            time.sleep(0.1)

    def close(self) -> None:
        for worker in self._workers:
            worker.terminate()
        for worker in self._workers:
            worker.wait()


def expect(condition: bool, failure: str) -> None:
    if not condition:
        sys.exit(f"FAILED: {failure}")


def demonstrate(client: Coracle, run: str, supervisor: Supervisor) -> None:
    orders, dead = client.queue(f"{run}.orders"), client.queue(f"{run}.orders.dead")
    client.kv.put(f"{run}/rates/EUR", str(RATES["EUR"]))
    orders.send_many([Value.from_json(order) for order in ORDERS])
    supervisor.run_until(lambda: orders.show().length == 0)

    reasons = {it.value.json()["id"]: it.dead.reason for it in orders.messages("dead") if it.dead}
    for order, reason in sorted(reasons.items()):
        print(f"dead letter: order {order}: {reason}")
    expect(reasons.keys() == {1, 4}, f"expected the dead letters 1 and 4, found {reasons}")
    expect("no exchange rate for CHF" in reasons[4], "order 4 lacks the reason for its failure")

    print("discarding order 1, adding the missing exchange rate, and redriving order 4")
    for letter in dead.messages():
        if letter.value.json()["id"] == 1:
            client.api.queues_messages_delete(dead.name, letter.id)
    client.kv.put(f"{run}/rates/CHF", str(RATES["CHF"]))
    expect(orders.redrive() == 1, "expected to redrive one dead letter")
    supervisor.run_until(lambda: orders.show().length == 0)

    due = {
        f"{run}/invoices/{it['id']}": int(it["amount"]) * RATES[str(it["currency"])]
        for it in ORDERS[1:]
    }
    invoices = {it.key: int(it.value.text()) for it in client.kv.list(f"{run}/invoices/")}
    revenue = client.counter(f"{run}.revenue").get()
    expect(invoices == due, f"the invoices are wrong: {invoices}")
    expect(revenue == sum(due.values()), f"an order was billed twice: the revenue is {revenue}")
    expect(supervisor.restarts >= 3, f"only {supervisor.restarts} workers crashed")
    print(f"ok: {len(invoices)} orders were billed once each, with {supervisor.restarts} restarts")


def main() -> None:
    sys.stdout.reconfigure(line_buffering=True)  # type: ignore[union-attr]
    # The workers outlast any outage, so they must be stopped on every way out.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    run = f"billing-{os.urandom(4).hex()}"
    with contextlib.ExitStack() as stack:
        if not os.environ.get("CORACLE_URL"):
            os.environ["CORACLE_URL"] = stack.enter_context(Server()).url
        client = stack.enter_context(Coracle())
        orders = client.queue(f"{run}.orders")
        orders.configure(visibility="2s", max_deliveries=3, retry={"min": "100ms", "max": "1s"})
        stack.callback(orders.delete)
        stack.callback(client.counter(f"{run}.revenue").delete)
        stack.callback(client.kv.delete_range, prefix=f"{run}/")
        demonstrate(client, run, stack.enter_context(contextlib.closing(Supervisor(run))))


if __name__ == "__main__":
    main()
