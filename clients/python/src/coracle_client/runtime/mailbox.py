"""A queue from the keep-alive thread to worker threads, which may be greenlets."""

from collections import deque

from .signal import Signal, wait_blocking
from .threads import Mutex


class Mailbox[T]:
    def __init__(self) -> None:
        self._mutex = Mutex()
        self._items: deque[T] = deque()
        self._waiters: deque[Signal] = deque()

    def put(self, item: T) -> None:
        with self._mutex:
            self._items.append(item)
            if self._waiters:
                self._waiters.pop().set()

    def get(self) -> T:
        while True:
            with self._mutex:
                if self._items:
                    return self._items.popleft()
                self._waiters.append(woken := Signal())
            wait_blocking((woken,))
