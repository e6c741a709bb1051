"""The rules of health checks that the conformance suite does not observe."""

import asyncio
import threading

import pytest
from conftest import until

import coracle_client as cc
from coracle_client.service.health import Health, HealthCheck

STATUSES = {"p": "passing", "w": "warning", "c": "critical"}


@pytest.mark.parametrize(
    ("results", "is_early", "expected"),
    [
        ("ccccp", True, "ssssp"),
        ("ccccp", False, "ssccp"),
        ("pccpccc", True, "ppppppc"),
        ("pcccpcpp", False, "pppccccp"),
        ("pwpwwcwpp", False, "ppppwwwwp"),
    ],
)
def test_the_status_follows_consecutive_results(results, is_early, expected):
    check, statuses = HealthCheck(print, 1, 1, None), ""
    for letter in results:
        check.record(Health(STATUSES[letter]), is_early=is_early)
        statuses += check.health.status[0]
    assert statuses == expected


async def succeed():
    pass


def test_a_check_that_the_sync_client_cannot_run_never_passes(coracle):
    web = coracle.service("web")
    for options in ({"check": succeed}, {"check": True}, {"check": print, "check_timeout": 0}):
        with pytest.raises(cc.InvalidError):
            web.register(address="h", **options)
    web.register(id="a", address="h", check=lambda: succeed(), check_interval="10ms")
    web.register(id="b", address="h", check=lambda: False, check_interval="10ms")
    until(lambda: all(it.status == "critical" for it in web.instances()))
    first, second = web.instances()
    assert "coroutine" in first.note
    assert second.note == "the health check returned False"


def test_a_success_after_the_timeout_is_discarded():
    release, results = threading.Event(), [True, False]

    async def probe_twice():
        check = HealthCheck(lambda: release.wait() and results.pop(0), 1, "10ms", None)
        assert "timed out" in (await check._probe_once(())).note
        check._timeout = 60
        asyncio.get_running_loop().call_soon(release.set)
        assert await check._probe_once(()) == Health("critical", "the health check returned False")

    asyncio.run(probe_twice())


@pytest.mark.parametrize(
    ("error", "stays_disabled"),
    [
        (KeyError(), True),
        (SystemExit(1), True),
        (SystemExit(0), False),
        (KeyboardInterrupt(), False),
    ],
)
def test_a_disabled_instance_stays_disabled_after_a_failure(coracle, error, stays_disabled):
    web = coracle.service("web")
    instance = {"id": "a", "address": "127.0.0.1", "linger": 0}
    registration = web.register(**instance)
    coracle.api.services_instances_disable("web", "a")
    with pytest.raises(type(error)), registration:
        raise error

    with web.register(**instance):
        assert (web.instances(healthy=True) == []) == stays_disabled
