"""Keeps two workers in step with a cyclic barrier, and waits for both with a latch."""

from concurrent.futures import ThreadPoolExecutor

from coracle_client import Coracle

steps = []

with Coracle() as c, ThreadPoolExecutor() as pool:
    # docs:begin
    c.barrier("step").create(kind="cyclic", parties=2)
    c.latch("done").create(members=["w1", "w2"])

    def work(me: str) -> None:
        for step in range(3):
            steps.append(step)
            c.barrier("step").enter(me, wait="1m")  # Raises barrier_broken if the other dies.
        c.latch("done").count_down(me)

    workers = pool.map(work, ["w1", "w2"])
    c.latch("done").wait_open("1m")
    # docs:end

    list(workers)
    assert steps == [0, 0, 1, 1, 2, 2]
