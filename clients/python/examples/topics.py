"""Reads a topic as a live stream, and through a durable subscription."""

from coracle_client import Coracle, Gap

with Coracle() as c:
    # docs:begin
    invoices = c.topic("orders.paid").subscription("invoices")
    invoices.configure()  # Keeps its position while no consumer runs.

    with c.topic("orders.*").subscribe() as live:  # An endless iterator of new messages.
        c.topic("orders.paid").publish("4711", headers={"region": "east"})
        update = next(live)
        print("messages were missed" if isinstance(update, Gap) else update.value.text())

    for job in invoices.receive(wait="1m"):  # Or `invoices.work(handler)`, as with a queue.
        with job:
            print("invoice for", job.text())
    # docs:end

    assert (update.topic, update.value.text()) == ("orders.paid", "4711")
    assert job.headers == {"region": "east"}
    assert invoices.show().acked == 1
