"""One request renews everything that is due, and no error or slow call ends the renewals."""

import asyncio
import contextlib
import json
import math
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from conftest import DEADLINE, until

import coracle_client as cc
from coracle_client import renewer
from coracle_client.runtime.signal import Signal, wait_async
from coracle_client.transport.hedge import Hedger
from coracle_client.transport.request import renewal
from coracle_client.transport.response import Response
from coracle_client.transport.routes import Routes
from coracle_client.transport.wire import Attempt

Interceptor = Callable[[Attempt], Awaitable[Response | None]]


def intercept(monkeypatch: pytest.MonkeyPatch, interceptor: Interceptor) -> None:
    """Lets `interceptor` see each attempt, and respond instead of the node."""
    exchange = Routes.exchange

    async def replacement(routes: Routes, wire: Any, attempt: Attempt, **options: Any) -> Response:
        return await interceptor(attempt) or await exchange(routes, wire, attempt, **options)

    monkeypatch.setattr(Routes, "exchange", replacement)


def renewed_sessions(attempt: Attempt) -> list[str]:
    if attempt.target != "/v1/renewals":
        return []
    return [it["id"] for it in json.loads(attempt.body or b"").get("sessions", ())]


def test_the_sessions_with_the_least_validity_go_first(
    coracle: cc.Coracle, monkeypatch: pytest.MonkeyPatch
) -> None:
    batches: list[list[str]] = []

    async def record(attempt: Attempt) -> None:
        if ids := renewed_sessions(attempt):
            batches.append(ids)

    async def renew_all() -> None:
        for session in sessions:
            session._keepalive.renew_now()

    monkeypatch.setattr(renewer, "MAX_RENEWALS", 2)
    monkeypatch.setattr(Hedger, "_delay", lambda *_: DEADLINE)
    intercept(monkeypatch, record)
    sessions = [coracle.session(ttl) for ttl in ("50m", "20m", "40m", "30m", "1h")]
    coracle._core.engine.background.spawn(renew_all)

    until(lambda: len(batches) == 3)
    assert batches == [[sessions[it].id for it in batch] for batch in ([1, 3], [2, 0], [4])]


def test_a_lock_outlasts_a_proxy_that_rejects_one_renewal(
    coracle: cc.Coracle, monkeypatch: pytest.MonkeyPatch
) -> None:
    rejections = [Response(403, {"content-type": "text/html"}, b"<p>blocked")]

    async def reject(attempt: Attempt) -> Response | None:
        return rejections.pop() if "renew" in attempt.target and rejections else None

    intercept(monkeypatch, reject)
    with coracle.lock("a", ttl="6s") as held:
        assert not held.lost.wait("7s")
    assert not rejections


def test_progress_that_is_not_stored_delays_no_renewal(
    coracle: cc.Coracle, monkeypatch: pytest.MonkeyPatch
) -> None:
    recovered = Signal()

    async def stall(attempt: Attempt) -> None:
        if b"progress" in (attempt.body or b""):
            await wait_async((recovered,))

    intercept(monkeypatch, stall)
    with coracle.session("6s") as session:
        session.report(40, "copying")
        try:
            assert not session.lost.wait("7s")
        finally:
            recovered.set()

        progress = until(lambda: coracle.api.sessions_get(session.id).progress)
        assert progress.percent == 40


def test_a_load_is_sent_after_a_renewal(coracle: cc.Coracle) -> None:
    with coracle.service("web").register(address="h", ttl="6s", linger=0) as registration:
        registration.update(load=0.5)

        until(lambda: coracle.api.services_instances_get("web", registration.id).load == 0.5)


@pytest.mark.parametrize("responding", [0, 1, 2])
def test_the_client_stays_with_the_node_that_responds_first(
    monkeypatch: pytest.MonkeyPatch, responding: int
) -> None:
    ports: list[int] = []
    all_asked = Signal()

    async def respond(attempt: Attempt) -> Response:
        ports.append(attempt.route.endpoint.port)
        if len(ports) == 3:
            all_asked.set()
        await wait_async((all_asked,) if attempt.route.number == responding else ())
        return Response(200, {})

    intercept(monkeypatch, respond)
    with cc.Coracle("127.0.0.1:1,127.0.0.1:2,127.0.0.1:3") as client:
        transport = client._core.engine.keepalive
        asyncio.run(Hedger(transport).send(renewal("/v1/renewals"), 1, math.inf, lambda: 0, ()))

        assert ports[:3] == [1, 2, 3]
        assert transport.routes.current.number == responding


@pytest.mark.parametrize(
    ("ttl", "response_time", "open_attempts", "validity", "delay"),
    [
        (15, 0.1, 1, 9, 1),
        (6, 0.1, 1, 4, 0.5),
        (15, 2.5, 1, 9, 5),
        (15, 0.1, 3, 9, 4),
        (15, 6, 1, 3, 3),
        (15, 6, 1, 0.1, 1),
        (15, 6, 1, 0, 12),
    ],
)
def test_a_hedge_waits_for_a_cluster_that_is_known_to_be_slow(
    ttl: float, response_time: float, open_attempts: int, validity: float, delay: float
) -> None:
    with contextlib.closing(cc.Coracle()) as client:
        hedger = Hedger(client._core.engine.keepalive)
        hedger.response_time = response_time

        assert hedger._delay(ttl, open_attempts, validity) == delay
