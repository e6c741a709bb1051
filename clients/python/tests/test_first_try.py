"""A free lock or permit has a private session, which the server opens and ends with the claim."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from conftest import DEADLINE, until

import coracle_client as cc
from coracle_client.runtime.signal import Signal, wait_blocking
from coracle_client.transport.response import Response
from coracle_client.transport.routes import Routes
from coracle_client.transport.wire import Attempt


def test_a_free_lock_takes_two_commits(coracle: cc.Coracle) -> None:
    before = coracle.kv.put("a", "").revision

    with coracle.lock("a"), coracle.semaphore("a", limit=1):
        pass
    coracle.close()

    with cc.Coracle() as other:
        assert other.kv.put("a", "").revision == before + 5
        assert not other.api.sessions_list().items


@pytest.mark.parametrize("verb", ["release", "transfer"])
def test_a_renewal_that_overtakes_a_lost_response_is_no_loss(
    coracle: cc.Coracle, monkeypatch: pytest.MonkeyPatch, verb: str
) -> None:
    exchange = Routes.exchange
    heir = coracle.session()
    held = coracle.lock("a", ttl="10m").acquire()
    session = held._claim.session

    async def renew() -> None:
        session.renew_now()

    async def lose_once(routes: Routes, wire: Any, attempt: Attempt, **options: Any) -> Response:
        response = await exchange(routes, wire, attempt, **options)
        if f"/{verb}" in attempt.target and not session.is_suspended:
            session.engine.background.spawn(renew)
            while not session.is_suspended:
                await wire.wait((), 0.01)
            raise cc.UnreachableError("the connection was closed", "unknown")
        return response

    monkeypatch.setattr(Routes, "exchange", lose_once)
    with held:
        if verb == "transfer":
            held.transfer(heir.id)

    holders = [it.session for lock in coracle.api.locks_list().items for it in lock.holders]
    assert holders == ([heir.id] if verb == "transfer" else [])


def test_close_releases_a_grant_that_is_in_transit(
    coracle: cc.Coracle, monkeypatch: pytest.MonkeyPatch
) -> None:
    exchange = Routes.exchange
    checked = Signal()

    async def withhold(routes: Routes, wire: Any, attempt: Attempt, **options: Any) -> Response:
        response = await exchange(routes, wire, attempt, **options)
        if threading.current_thread().name.startswith("acquirer"):
            wait_blocking((checked,), DEADLINE)
            raise cc.UnreachableError("the attempt was aborted", "unknown")
        return response

    monkeypatch.setattr(Routes, "exchange", withhold)
    with cc.Coracle() as client, ThreadPoolExecutor(1, "acquirer") as pool:
        acquire = pool.submit(client.lock("a", ttl="10m").acquire)
        until(lambda: coracle.api.locks_list().items)

        client.close()
        left = coracle.api.locks_list().items
        checked.set()

        assert not left
        assert isinstance(acquire.exception(), cc.ClosedError)


def test_a_broken_lock_is_reported_once_as_revoked(
    coracle: cc.Coracle, caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        async with cc.AsyncCoracle() as client, client.lock("a", ttl="10m"):
            await client.lock("a").force_release()
            await asyncio.sleep(DEADLINE)

    with pytest.raises(cc.ClaimLostError) as lost:
        asyncio.run(main())

    assert lost.value.reason == "revoked"
    assert caplog.messages == [str(lost.value)]
