"""Invalid arguments fail before any request, and valid ones keep their meaning."""

import inspect
import pickle
from datetime import timedelta

import pytest

import coracle_client as cc
from coracle_client.clock import SuspendAwareClock
from coracle_client.duration import milliseconds
from coracle_client.value import read_value


@pytest.mark.parametrize(
    "call",
    [
        lambda c: c.kv.put("a", {"not": "a value"}),
        lambda c: c.kv.put("a", 7),
        lambda c: c.kv.put("a", None),
        lambda c: c.kv.put("a", "\ud800"),
        lambda c: c.kv.put("a", cc.Value(b"", "text/plain\r\nX-Other: 1")),
        lambda c: c.kv.put("a", "b", fence=811),
        lambda c: c.kv.put("a", "b", fence=[]),
        lambda c: c.kv.put("a", "b", session="an ID"),
        lambda c: c.kv.put("a", "b", if_match=object()),
        lambda c: c.kv.get(7),
        lambda c: c.kv.get(""),
        lambda c: c.kv.watch(),
        lambda c: c.lock(None),
        lambda c: c.lock(".."),
        lambda c: c.lock(b"a"),
        lambda c: c.txn().add("a", None),
        lambda c: c.txn().when_held(811),
        lambda c: c.txn().when_alive("an ID"),
        lambda c: c.queue("a").work(print, stop=True),
        lambda c: c.lock("a", wait=True),
        lambda c: c.lock("a", wait=-1),
        lambda c: c.lock("a", wait="1 fortnight"),
        lambda c: c.lock("a", wait="1M"),
        lambda c: c.lock("a", ttl=float("nan")),
        lambda c: c.locks("ab"),
        lambda c: c.counter("a").add(1.5),
        lambda c: c.counter("a").add(None),
        lambda c: c.queue("a").send_many("abc"),
        lambda c: c.queue("a").send_many([{"order": 7}]),
        lambda c: c.queue("a").work(print, concurrency=0),
        lambda c: c.queue("a").work(cc.AsyncJob.ack),
        lambda c: c.queue("a").configure(retry=object()),
        lambda c: c.api.groups_members_delete("..", "3"),
    ],
)
def test_an_invalid_argument_sends_nothing(scripted, call):
    server = scripted(lambda request, connection: None)
    with cc.Coracle(server.url, timeout=1) as client, pytest.raises(cc.InvalidError):
        call(client)
    assert server.requests == []


@pytest.mark.parametrize(
    ("url", "options"),
    [
        ("7070", {}),
        ("10.0.1:7070", {}),
        ("ftp://node", {}),
        ("http:/node:7070", {}),
        ("http//node:7070", {}),
        ("http://node:port", {}),
        ("http://node/v1/kv", {}),
        ("http://a http://b", {}),
        ("http://ann:hunter2@node", {}),
        ([], {}),
        ("node", {"token": "hunter2\nhunter2"}),
        ("http://ann:hunter2,3@node", {}),
        ("http://node?token=hunter2", {}),
        ("node", {"password": "hunter2"}),
        ("node", {"timeout": 0}),
        ("node", {"tokn": "hunter2"}),
    ],
)
def test_invalid_settings(url, options):
    with pytest.raises(cc.InvalidError) as caught:
        cc.Coracle(url, **options)
    assert "hunter2" not in repr(caught.value)


@pytest.mark.parametrize("variable", ["CORACLE_URL", "CORACLE_TOKEN"])
def test_a_blank_variable_does_not_fall_back_to_the_default(monkeypatch, variable):
    monkeypatch.setenv(variable, " \n")
    with pytest.raises(cc.InvalidError, match=variable):
        cc.Coracle()


def test_credentials_in_arguments_replace_those_in_the_environment(monkeypatch):
    monkeypatch.setenv("CORACLE_TOKEN", "from-the-environment")
    config = cc.Coracle("node", user="ann", password="hunter2").config
    assert (config.token, config.user) == (None, "ann")
    assert "hunter2" not in repr(config)


@pytest.mark.parametrize(
    ("duration", "sent"),
    [("1h30m", "5400000ms"), ("1.5", "1500ms"), (timedelta(days=1), "86400000ms"), (1e-6, "1ms")],
)
def test_durations(duration, sent):
    assert milliseconds(duration) == sent


@pytest.mark.parametrize(
    ("code", "detail", "has_advice"),
    [
        ("unknown_parameter", "unknown query parameter name=keep", True),
        ("route_not_found", "no such route", True),
        ("invalid_argument", "then[0].expires_in: unknown field `expires_in`", True),
        ("invalid_argument", "the key is empty", False),
    ],
)
def test_a_request_that_the_server_does_not_know_advises_an_upgrade(
    code: str, detail: str, has_advice: bool
) -> None:
    error = cc.ProblemError({"code": code, "detail": detail})
    assert ("upgrade the server" in str(error)) == has_advice


def test_an_inline_value_is_never_guessed():
    for inline in ("a", 1.10, None):
        with pytest.raises(cc.ProtocolError, match="upgrade the server"):
            read_value({"value": inline, "content_type": "application/json"})


def test_a_response_with_a_wrong_type_is_a_protocol_error():
    with pytest.raises(cc.ProtocolError, match=r"Counted\.value"):
        cc.models.Counted.decode({"previous": 0, "revision": 1, "value": "1"})


def test_a_secret_in_a_response_is_redacted():
    login = cc.models.LoggedIn.decode({"token": "hunter2", "valid_for": "1h"})
    assert (login.token, "hunter2" in repr(login)) == ("hunter2", False)


def test_errors_can_be_sent_to_another_process():
    error = cc.ProblemError({"code": "new_code", "effect": "unknown", "limit": 7})
    copy = pickle.loads(pickle.dumps(error))
    assert (type(copy), str(copy), vars(copy)) == (type(error), str(error), vars(error))


def test_the_portable_clock_counts_a_suspend_and_never_goes_back():
    monotonic, wall = 100.0, 5000.0
    clock = SuspendAwareClock(lambda: monotonic, lambda: wall)
    wall += 60
    assert clock() == 160
    monotonic, wall = monotonic + 1, wall - 3600
    assert clock() == 161
    wall += 30
    assert clock() == 191


@pytest.mark.parametrize("name", [name for name in cc.__all__ if name.startswith("Async")])
def test_both_clients_have_the_same_methods(name):
    def methods(cls):
        found = {it: getattr(cls, it) for it in dir(cls) if not it.startswith("_")}
        return {
            name: callable(it)
            and [(p.name, p.default) for p in inspect.signature(it).parameters.values()]
            for name, it in found.items()
        }

    blocking = getattr(cc, name.removeprefix("Async"))
    assert methods(blocking) == methods(getattr(cc, name))
    assert not any(inspect.iscoroutinefunction(getattr(blocking, it)) for it in methods(blocking))
