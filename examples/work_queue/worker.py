"""A worker that bills orders. It stops cleanly on SIGTERM.

An order's `behavior` makes the worker misbehave, so that `main.py` can show the recovery.
"""

import os
import signal
import sys
import threading

from coracle_client import Coracle, Job


def bill(client: Coracle, run: str, job: Job) -> None:
    order = job.json()
    behavior = order.get("behavior")
    if behavior == "always_crash" or (behavior == "crash_once" and job.deliveries == 1):
        print(f"worker {os.getpid()}: crashing on order {order['id']}", flush=True)
        os.kill(os.getpid(), signal.SIGKILL)
    if behavior == "fail_once" and job.deliveries == 1:
        raise ConnectionError("the payment provider did not respond")

    rate = client.kv.get(f"{run}/rates/{order['currency']}")
    if rate is None:
        raise LookupError(f"no exchange rate for {order['currency']}")
    cents = order["amount"] * int(rate.value.text())

    # The result and the acknowledgment are one transaction. A worker that crashes before it has
    # changed nothing, and a worker whose message has gone to another is rejected.
    invoice = client.txn().put(f"{run}/invoices/{order['id']}", str(cents))
    invoice.add(f"{run}.revenue", cents).ack(job).commit()


def main() -> None:
    run = sys.argv[1]
    stop = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stop.set())
    with Coracle() as client:
        client.queue(f"{run}.orders").work(lambda job: bill(client, run, job), stop=stop)


if __name__ == "__main__":
    main()
