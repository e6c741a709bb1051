"""Derives the sync client's methods from the asyncio client's."""

import functools
from collections.abc import Callable, Coroutine
from typing import Any, Concatenate, cast


def run[R](coroutine: Coroutine[Any, Any, R]) -> R:
    """Runs a coroutine whose waits all block the thread, so that it never suspends."""
    try:
        coroutine.send(None)
    except StopIteration as finished:
        return cast(R, finished.value)
    coroutine.close()
    raise RuntimeError("a call of the sync client tried to use an event loop")


def blocking[**P, R](
    method: Callable[Concatenate[Any, P], Coroutine[Any, Any, R]],
) -> Callable[Concatenate[Any, P], R]:
    """Returns a blocking method with the same signature and documentation.

    The coroutine receives the sync object as `self`. It may therefore use only the base class that
    the sync and asyncio classes share, and not the other public methods of its own class.
    """

    @functools.wraps(method)
    def call(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> R:
        return run(method(self, *args, **kwargs))

    return call


def blocking_as[**P, R, S](
    method: Callable[Concatenate[Any, P], Coroutine[Any, Any, R]], convert: Callable[[R], S]
) -> Callable[Concatenate[Any, P], S]:
    """Like `blocking`, for a method whose result must be converted to its sync counterpart."""

    @functools.wraps(method)
    def call(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> S:
        return convert(run(method(self, *args, **kwargs)))

    return call
