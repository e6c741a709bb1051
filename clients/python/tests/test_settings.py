"""A change of settings keeps those that it omits."""

from datetime import timedelta

import pytest

from coracle_client.transport.retry import Transport

CASES = {
    "lock": (lambda c: c.lock("a"), "min_hold", "1s", {"max_hold": "1h"}),
    "queue": (lambda c: c.queue("a"), "max_bytes", 1000, {"visibility": "1h"}),
    "service": (lambda c: c.service("a"), "eject_errors", 7, {"protect": 0.5}),
    "topic": (
        lambda c: c.topic("a"),
        "max_age",
        "1h",
        {"overflow": "reject", "keep_handled": True},
    ),
    "subscription": (lambda c: c.topic("a").subscription("s"), "filter", "x", {"visibility": "1h"}),
}


@pytest.mark.parametrize("kind", CASES)
def test_a_setting_stays_until_it_is_reset(coracle, kind):
    handle_of, name, value, others = CASES[kind]

    def configure(**settings):
        state = handle_of(coracle).configure(**settings)
        return getattr(getattr(state, "config", state), name, None)

    default = configure(**others)
    for reset in ([name], "all"):
        changed = configure(**{name: value})
        assert changed != default
        assert configure(**others) == changed
        assert configure(reset=reset, **others) == default


def test_every_change_asks_to_merge(coracle, monkeypatch):
    send = Transport.send
    targets = []

    async def record(transport, request, *args, **options):
        targets.append(request.target)
        return await send(transport, request, *args, **options)

    monkeypatch.setattr(Transport, "send", record)
    for handle_of, _, _, others in CASES.values():
        handle_of(coracle).configure(**others)
    coracle.kv.set_version_policy("c/")
    assert ["merge=true" in it for it in targets] == [True] * 6


def test_a_version_policy_keeps_an_omitted_setting(coracle):
    coracle.kv.set_version_policy("c/", keep_deleted="1h")
    assert coracle.kv.set_version_policy("c/", keep=3).keep_deleted == timedelta(hours=1)
