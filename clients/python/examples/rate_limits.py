"""Rejects logins above a limit, and paces outgoing mail."""

from coracle_client import Coracle

with Coracle() as c:
    # docs:begin
    logins = c.rate("logins-ann", "5/1h")
    taken = logins.take()
    if not taken.allowed:
        print("try again in", taken.retry_after)

    mail = c.rate("mail", "20/1s", burst=1)
    for to in ["ann", "bob", "cy"]:
        if mail.take(wait="5s").allowed:  # Waits for its turn among all clients.
            print("sending to", to)
    # docs:end

    assert taken.allowed
    assert taken.remaining == 4
    assert not logins.take(5).allowed
