"""Holds two of four permits."""

from coracle_client import Coracle

with Coracle() as c:
    # docs:begin
    # The first client creates the semaphore. All clients must pass the same limit.
    gpus = c.semaphore("gpu", limit=4, permits=2, wait="1m")
    with gpus as held:
        free = gpus.show().free
        print(f"two permits are ours, token {held.token}; {free} are free")
    # docs:end

    assert free == 2
    with c.semaphore("gpu", limit=4, permits=4, wait=0):
        pass
