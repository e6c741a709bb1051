"""Matches a call of `__exit__` with its `__enter__`, when blocks share one lock or semaphore.

The thread cannot tell, because frameworks such as FastAPI resume a generator on any thread.
"""

import contextlib
from collections.abc import Mapping
from types import FrameType

Scopes = list[object]
"""The frames of a call, innermost first. An `ExitStack` ends them with its list of callbacks."""

_MAX_FRAMES = 8
_CONTEXTLIB = vars(contextlib)


def scopes_of(caller: FrameType) -> Scopes:
    scopes: Scopes = []
    frame: FrameType | None = caller
    while frame and len(scopes) < _MAX_FRAMES:
        if frame.f_globals is _CONTEXTLIB:
            # Unlike the stack itself, its callbacks keep their identity through `pop_all()`.
            callbacks = getattr(frame.f_locals.get("self"), "_exit_callbacks", None)
            if callbacks is not None:
                return [*scopes, callbacks]
        scopes.append(frame)
        frame = frame.f_back
    return scopes


def find_block[T](blocks: Mapping[T, Scopes], leaving: Scopes) -> T | None:
    """Returns the block that ends, or `None` if it could be another caller's."""
    if own := [block for block, entered in blocks.items() if entered[0] is leaving[0]]:
        return own[-1]
    # A wrapper is known by its `self`. If callers share the wrapper too, its caller decides.
    candidates = {block: _callers(entered) for block, entered in blocks.items()}
    for depth, (scopes, wrapper) in enumerate(_callers(leaving)):
        level = {block: it[depth] for block, it in candidates.items() if depth < len(it)}
        for scope in scopes:
            if own := [block for block, it in level.items() if id(scope) in map(id, it[0])]:
                return own[-1]
        if wrapper is None:
            break
        candidates = {block: candidates[block] for block, it in level.items() if it[1] is wrapper}
        if len(candidates) == 1:
            return next(iter(candidates))
    if len(blocks) != 1:
        return None
    # Any code may leave the only block, as a test's teardown does, except another wrapper.
    ((block, entered),) = blocks.items()
    is_wrapper = isinstance(it := leaving[0], FrameType) and it.f_code.co_name.endswith("exit__")
    is_sibling = is_wrapper and type(_self_of(entered[0])) is type(_self_of(leaving[0]))
    return None if is_sibling else block


def _callers(scopes: Scopes) -> list[tuple[Scopes, object]]:
    """Groups consecutive scopes by their `self`."""
    callers: list[tuple[Scopes, object]] = []
    for scope in scopes:
        wrapper = _self_of(scope)
        if wrapper is None or not callers or callers[-1][1] is not wrapper:
            callers.append(([], wrapper))
        callers[-1][0].append(scope)
    return callers


def _self_of(scope: object) -> object:
    if isinstance(scope, FrameType) and scope.f_code.co_argcount:
        return scope.f_locals.get(scope.f_code.co_varnames[0])
    return None
