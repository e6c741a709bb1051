"""The upstream tests that do not apply to Coracle, each with its reason. It is a pytest plugin."""

import re
from typing import Any

import pytest
from cluster import wait_for

UNRELATED_FILES = {
    "test_backend.py": "tests the Azure backend",
    "test_backend_leak_in_fixture_teardown.py": "counts Redis's connections",
    "test_cache_backend.py": "tests the Memcached backend",
    "test_connection_recovery.py": "tests the Redis transport",
    "test_database_backend.py": "tests the SQL backend",
    "test_events_state_memory_leak.py": "uses the memory transport",
    "test_logfile_format.py": "uses no broker",
    "test_mem_leak_in_exception_handling.py": "uses the memory transport",
    "test_redis_backend.py": "tests the Redis backend",
    "test_request_backend_down.py": "tests the Redis backend",
    "test_upgrade.py": "uses no broker",
}

# A key is a regular expression for a test's ID.
SKIPPED = {
    "test_worker.py::test_run_worker": "connects to an AMQP host",
    "test_worker.py::test_django_fixup": "tests Django's setup, and uses no broker",
    "test_concurrency_auto_sizes_prefork_pool": "starts a worker that cannot import the transport",
    "on_rabbitmq_msg_duplication": "duplicates a task only with AMQP; Celery excuses Redis too",
    "test_chord::test_chord_on_error$": "reads the chord's parts from Redis",
    "test_chord::test_error_propagates_from_chord$": "Celery's bug 6437, which Redis has too",
    "test_Inspect::test_scheduled": "countdowns wait on the server, not in a worker",
    "test_revoked_by_headers_simple_canvas": "undoes a revocation by clearing the worker's memory",
    "_cancels_subscription": "lists Redis's channels",
    "test_redis_subscribed_channels_leak": "lists Redis's channels",
    "Priority::test_publish_": "drain_events delivers one message, as on Redis, and not all",
    "test_failover_switches_to_alternate_url": "the client fails over, so kombu's URL stays",
    "Priority::test_simple_buffer": "an exclusive queue is a topic, which has no priorities",
}


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        for part, reason in SKIPPED.items():
            if re.search(part, item.nodeid):
                item.add_marker(pytest.mark.skip(reason=f"{part}: {reason}"))


@pytest.fixture(autouse=True)
def _allow_for_a_slow_machine(
    request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    # These give a pool process's log records 10 ms to arrive.
    if "test_trace_log_arguments" in request.node.nodeid:
        check = request.cls.assert_trace_log

        def when_logged(self: object, caplog: Any, result: Any, expected: list[object]) -> None:
            wait_for(lambda: caplog.text.count(result.id) >= len(expected))
            check(self, caplog, result, expected)

        monkeypatch.setattr(request.cls, "assert_trace_log", when_logged)
    # This waits for the first of 42 errbacks, and gives the others no time.
    if "fail_multiple_on_body_failure" in request.node.name:
        wait = request.module.await_redis_count
        monkeypatch.setattr(
            request.module,
            "await_redis_count",
            lambda count, redis_key, timeout: wait(count, redis_key, timeout or 5),
        )
