"""Joins a group, and reads this member's share of 16 slots."""

from coracle_client import Coracle

with Coracle() as c:
    # docs:begin
    workers = c.group("workers")
    # The member is renewed in the background, and rejoins after an outage.
    with workers.join("w1", "10.0.0.7") as me, workers.watch() as changes:
        next(changes)  # Returns at the start, and then whenever a member joins or leaves.
        slots = me.slots(16)
        print(f"my slots are {slots}")
    # docs:end

    assert slots == list(range(16))
    assert workers.show().size == 0
