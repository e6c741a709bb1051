"""Warns of settings that do not mean what they do with Redis."""

import functools
from typing import Any

from ..runtime.log import log

_LONG_VISIBILITY = 300


@functools.lru_cache(maxsize=1000)
def warn_once(message: str) -> None:
    log.warning("%s", message)


def check_visibility(timeout: float) -> None:
    if timeout > _LONG_VISIBILITY:
        warn_once(
            f"visibility_timeout hides a killed worker's tasks for {timeout:g} s; remove it, "
            "because on Coracle it need not cover a task or its countdown"
        )


def check_backend(app: Any) -> None:
    for name in app.conf.table(censored=False):
        if str(name).lower().removeprefix("celery_").startswith("redis_"):
            warn_once(f"{name} has no effect on Coracle; use result_backend_transport_options")


def check_worker(sender: Any, **details: Any) -> None:
    """Receives the signal `worker_ready`."""
    app, transport = sender.app, sender.connection.transport
    if transport.driver_type != "coracle":
        return
    if app.conf.worker_eta_task_limit and transport.settings.delay_on_server:
        warn_once("worker_eta_task_limit is not needed, because countdowns wait on the server")
    if all(it.acks_late or name.startswith("celery.") for name, it in app.tasks.items()):
        return
    for queue in sender.task_consumer.queues:
        if state := transport.broker.show(queue.name):
            flow = state.config.raw
            default = 0 if flow.get("order") == "fair" else 1
            if flow.get("max_in_flight") or flow.get("group_concurrency", 1) > default:
                warn_once(
                    f"max_in_flight and group_concurrency of the queue {state.name} do not count "
                    "running tasks without acks_late; set task_acks_late"
                )
