"""Writes configuration, and follows it with a watch and a mirror."""

from coracle_client import Change, Coracle

with Coracle() as c:
    # docs:begin
    put = c.kv.put("config/web/color", "blue")
    c.kv.put("results/7", "done", expires_in="7d")  # The server deletes it after a week.

    with c.kv.mirror("config/web/") as config:  # A mapping that stays current.
        change = config.next_change()
        c.kv.put("config/web/color", "red", if_match=put.revision)  # Fails if the key has changed.
        change.wait()
        color = config["config/web/color"].text()

    for update in c.kv.watch(prefix="config/web/", after=put.revision):
        if isinstance(update, Change):
            print([(event.op, event.key, event.value) for event in update.events])
            break
    # docs:end

    assert c.kv.get("results/7").expires_at
    assert color == "red"
    assert [event.key for event in update.events] == ["config/web/color"]
