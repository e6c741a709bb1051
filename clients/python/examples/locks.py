"""Deploys under a lock, with a fenced write."""

from coracle_client import Coracle

with Coracle() as c:
    # docs:begin
    # The lock is renewed in the background. Leaving the block raises if it was lost.
    with c.lock("deploy", wait="1m", owner="ci-7") as held:
        print("the lock is ours, token", held.token)
        held.check()  # Raises after a loss. Call it between the steps of long work.
        c.kv.put("deployed", "1.4.2", fence=held)  # Rejected once the lock is lost.
    # docs:end

    with c.lock("deploy", wait=0) as again:
        assert again.token > held.token
    assert c.kv.get("deployed").value.text() == "1.4.2"
