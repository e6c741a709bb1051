"""Forwards a topic into a queue for a worker, and reads it as a live stream."""

import threading

from coracle_client import Coracle, Gap, Job

invoiced: list[tuple[str | None, str]] = []
shutdown = threading.Event()


def invoice(job: Job) -> None:
    invoiced.append((job.topic, job.text()))
    shutdown.set()


with Coracle() as c:
    # docs:begin
    # The queue gets every order, also while no worker runs. `declare` keeps all other settings.
    c.topic("orders.*").subscription("invoices").declare(forward_to="invoices")
    c.topic("orders.paid").publish("4711", key="ann")
    c.queue("invoices").work(invoice, stop=shutdown)  # Each job has its `topic`.

    with c.topic("orders.*").subscribe(start="last") as live:  # A stream stores nothing.
        update = next(live)
        print("messages were missed" if isinstance(update, Gap) else update.value.text())
    # docs:end

    assert invoiced == [("orders.paid", "4711")]
    assert (update.topic, update.value.text()) == ("orders.paid", "4711")
