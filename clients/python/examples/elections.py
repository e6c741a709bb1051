"""Becomes the leader, publishes an address and resigns."""

from coracle_client import Coracle

with Coracle() as c:
    # docs:begin
    cron = c.election("cron")
    with cron.campaign("10.0.0.7:80") as term:  # Waits until this process is the leader.
        leader = cron.leader()  # Any client can read the leader's value.
        for _ in range(3):
            c.counter("cron-runs").add(fence=term)
            if term.lost.wait(0.1):  # Pauses, but returns immediately if leadership is lost.
                break
    # docs:end

    assert leader.value.text() == "10.0.0.7:80"
    assert cron.leader() is None
    assert c.counter("cron-runs").get() == 3
