"""Calls the worker of `tasks.py`."""

from tasks import add

print(add.delay(4, 4).get(timeout=60))
print((add.s(1, 2) | add.s(3) | add.s(4)).delay().get(timeout=60))
