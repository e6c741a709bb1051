"""An application thread that is stuck delays neither a renewal nor the report of a loss."""

import contextlib
import logging
import threading
from collections.abc import Callable, Iterator

import pytest
from conftest import DEADLINE, until

import coracle_client as cc

Obstacle = Callable[[cc.Coracle, cc.Coracle], contextlib.AbstractContextManager[None]]


@contextlib.contextmanager
def in_a_log_handler(client: cc.Coracle, other: cc.Coracle) -> Iterator[None]:
    logger = logging.getLogger("coracle_client")
    handler = logging.StreamHandler()
    logger.addHandler(handler)
    handler.acquire()
    try:
        logged = client.lock("logged", ttl="6s").acquire()
        other.lock("logged").force_release()
        assert logged.lost.wait(DEADLINE)
        yield
    finally:
        handler.release()
        logger.removeHandler(handler)


@contextlib.contextmanager
def in_a_pick(client: cc.Coracle, other: cc.Coracle) -> Iterator[None]:
    entered = threading.Event()
    finish = threading.Event()

    class SlowExclusions(list[str]):
        def __len__(self) -> int:
            entered.set()
            finish.wait(2 * DEADLINE)
            return 0

    other.service("web").register(address="h", port=1, linger=0)
    with client.service("web").resolver() as resolver:
        picker = threading.Thread(target=lambda: resolver.pick(exclude=SlowExclusions()))
        picker.start()
        try:
            assert entered.wait(DEADLINE)
            other.service("web").register(address="h", port=2, linger=0)
            yield
        finally:
            finish.set()
            picker.join()


@contextlib.contextmanager
def in_a_signal_handler(client: cc.Coracle, other: cc.Coracle) -> Iterator[None]:
    """The signal has arrived while the thread was passing work to the keep-alive thread."""
    background = client._core.engine.background
    until(lambda: background._running)
    with background._mutex:
        yield


@pytest.mark.parametrize("stuck", [in_a_log_handler, in_a_pick, in_a_signal_handler])
def test_a_stuck_thread_does_not_stop_the_renewals(coracle: cc.Coracle, stuck: Obstacle) -> None:
    with cc.Coracle() as client:
        held = client.lock("a", ttl="6s").acquire()

        with stuck(client, coracle):
            with pytest.raises(cc.NotAcquiredError):
                coracle.lock("a", wait="7s").acquire()

            coracle.lock("a").force_release()
            assert held.lost.wait(DEADLINE)
            with pytest.raises(cc.ClaimLostError, match="it was broken"):
                held.check()
