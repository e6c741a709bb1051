"""Reserves a block of IDs, and sells a limited number of seats."""

from coracle_client import Coracle, ProblemError, codes

with Coracle() as c:
    c.counter("seats-sold").set(39)

    # docs:begin
    order_ids = c.counter("order-ids").reserve(100)  # A range that no other caller gets.

    try:
        sold = c.counter("seats-sold").add(2, max=40)
        print("seats", sold.previous + 1, "to", sold.value)
    except ProblemError as error:
        if error.code != codes.OUT_OF_RANGE:
            raise
        print("sold out")
    # docs:end

    assert order_ids == range(1, 101)
    assert c.counter("seats-sold").get() == 39
