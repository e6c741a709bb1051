"""Threads and locks that also work when gevent has patched the standard library.

The keep-alive thread is always an OS thread. As a greenlet, its event loop would appear to run in
every other greenlet, it would stop whenever one of them computes, and it would survive a fork.
"""

import _thread
import importlib
import sys
import threading
from collections.abc import Callable
from typing import Any

ThreadStarter = Callable[[Callable[[], object]], object]


class Mutex(_thread.RLock):  # type: ignore[misc]
    """Excludes OS threads but not greenlets, so its holder must never wait.

    Python 3.14 runs signal handlers after a built-in `__enter__` and before the block is guarded,
    so a `KeyboardInterrupt` could leave a plain lock held. It runs none after reading a property.
    """

    _acquired = property(_thread.RLock.acquire)

    def __enter__(self) -> Any:  # type: ignore[override]
        return self._acquired


def patching_gevent() -> Any:
    """Returns the module `gevent` if it has patched this process, and otherwise `None`."""
    monkey = sys.modules.get("gevent.monkey")
    return sys.modules["gevent"] if monkey and monkey.is_anything_patched() else None


def unpatched(module: str, name: str) -> Any:
    """Returns a function or class of the standard library as it was before gevent replaced it."""
    if gevent := patching_gevent():
        return gevent.monkey.get_original(module, name)
    return getattr(importlib.import_module(module), name)


def start_os_thread(target: Callable[[], object], name: str) -> threading.Thread | None:
    """Starts a daemon thread. Under gevent, it has no `Thread` object."""
    if patching_gevent():
        unpatched("_thread", "start_new_thread")(target, ())
        return None
    thread = threading.Thread(target=target, name=name, daemon=True)
    thread.start()
    return thread


def thread_starter(name: str) -> ThreadStarter:
    """Returns a function with which the keep-alive thread starts application code.

    Under gevent, that code runs in a greenlet of the current thread, which owns its sockets.
    """
    if gevent := patching_gevent():
        loop = gevent.get_hub().loop
        return lambda target: loop.run_callback_threadsafe(gevent.spawn, target)
    return lambda target: start_os_thread(target, name)
