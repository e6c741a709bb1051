"""Collects ten parts, and reduces them once the last one has arrived."""

from coracle_client import Coracle

with Coracle() as c:
    # docs:begin
    squares = c.queue("squares")
    filling = squares.configure(kind="barrier", barrier={"size": 10, "delivery": "batch"}).filling
    assert filling  # Every barrier queue has a generation that is filling.

    for n in range(1, 11):  # Map: this usually runs on ten machines.
        squares.send(str(n * n), id=f"part-{n}", generation=filling.generation)  # Safe to resend.

    for job in squares.receive(wait="1m"):  # Reduce: one message with all ten items.
        with job:  # Acknowledges at the end, or requeues on an exception.
            total = sum(int(item.value.text()) for item in job.items)
            print("the sum is", total)
    # docs:end

    assert total == 385
    assert squares.show().in_flight == 0
