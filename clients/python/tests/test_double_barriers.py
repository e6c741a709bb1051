"""A double barrier reports that all have finished only if they have."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import DEADLINE

import coracle_client as cc
from coracle_client.runtime.blocking import run
from coracle_client.transport.retry import Transport


def double(client, parties):
    barrier = client.barrier("b")
    barrier.create(kind="double", parties=parties)
    return barrier


@pytest.mark.parametrize("is_shared", [False, True])
def test_a_block_that_raises_does_not_count_as_finished(coracle, is_shared):
    barrier, session = double(coracle, 3), coracle.session("1h") if is_shared else None

    def fail():
        with barrier.enter("fails", session=session):
            raise KeyError

    def finish():
        with barrier.enter("finishes") as party:
            party.leave(strict=False)

    with ThreadPoolExecutor(2) as pool:
        failed, finished = pool.submit(fail), pool.submit(finish)
        with pytest.raises(cc.ProblemError, match="barrier_broken"), barrier.enter("s"):
            pass
        assert isinstance(failed.exception(), KeyError)
        assert finished.exception() is None


def test_a_party_that_gives_up_as_it_is_admitted_has_not_finished(coracle, monkeypatch):
    barrier, persist, others = double(coracle, 2), Transport.persist, []

    async def arrive_first(transport, request, aborts):
        if "/leave" in request.target and not others:
            others.append(await asyncio.to_thread(client.barrier("b").enter, "other"))
        return await persist(transport, request, aborts)

    monkeypatch.setattr(Transport, "persist", arrive_first)
    with cc.Coracle() as client:
        with pytest.raises(cc.NotAcquiredError):
            barrier.enter("hasty", wait=0.001)
        with pytest.raises(cc.ProblemError, match="barrier_broken"):
            others[0].leave()


def test_a_repeated_leave_waits_again(coracle):
    barrier = double(coracle, 2)
    with ThreadPoolExecutor(2) as pool:
        early, late = pool.map(barrier.enter, "ab")
        early.leave(0)
        with pytest.raises(cc.NotAcquiredError):
            early.leave(0.05)
        waiting = pool.submit(early.leave, DEADLINE, strict=True)
        with pytest.raises(KeyError), late:
            raise KeyError
        assert waiting.exception().code == "barrier_broken"
    early.leave(DEADLINE, strict=False)


def test_the_release_after_a_failed_leave_ignores_other_parties(coracle, monkeypatch):
    barrier = double(coracle, 2)
    with ThreadPoolExecutor(2) as pool:
        party, other = pool.map(barrier.enter, "ab")
    with pytest.raises(KeyError), other:
        raise KeyError

    async def fail(*_):
        raise cc.UnreachableError("the leave was not sent", "none")

    monkeypatch.setattr(party, "_send_leave", fail)
    with pytest.raises(cc.UnreachableError):
        party.leave()
    run(party._claim.release())
