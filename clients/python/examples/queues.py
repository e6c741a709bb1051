"""Sends two messages, and works through them."""

import threading

from coracle_client import Coracle, Job

stop = threading.Event()
delivered = []


def deliver(text: str) -> None:
    delivered.append(text)
    if len(delivered) == 2:
        stop.set()


with Coracle() as c:
    # docs:begin
    mail = c.queue("mail")
    mail.send_many(["dear ann", "dear bob"])

    def handle(job: Job) -> None:  # A return acknowledges, and an exception requeues.
        deliver(job.text())

    mail.work(handle, concurrency=8, stop=stop)  # Runs until the event `stop` is set.
    # docs:end

    assert sorted(delivered) == ["dear ann", "dear bob"]
    assert mail.messages() == []
