"""Schedules a nightly report, triggers it, and works on the run."""

import threading

from coracle_client import Coracle, Job

stop = threading.Event()
reports = []


def write_report(run_id: str) -> None:
    reports.append(run_id)
    stop.set()


with Coracle() as c:
    # docs:begin
    nightly = c.schedule("nightly")
    nightly.configure(cron="12 3 * * *", zone="Europe/Berlin")  # Every instance can do this.
    nightly.trigger()  # Also run it now.

    def handle(job: Job) -> None:  # One worker gets each run. A retry has the same ID.
        write_report(job.headers["schedule-run"])

    nightly.queue().work(handle, stop=stop)
    # docs:end

    assert reports[0] in [run.id for run in nightly.show().runs if run.state == "succeeded"]
