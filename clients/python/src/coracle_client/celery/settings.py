"""Reads the URLs and the transport options of the broker and the result backend."""

import re
from dataclasses import dataclass, field
from typing import Any, cast

from kombu import Connection

from ..config import Options, load_config
from ..duration import seconds
from ..errors import InvalidError
from . import advice

SCHEMES = {"coracle": "http", "coracles": "https"}

_URL = re.compile(
    r"(?P<scheme>coracles?)://"
    r"(?:(?P<host>[\w.-]+|\[[0-9A-Fa-f:.]+\])(?::(?P<port>[0-9]+))?)?"
    r"(?:/(?P<namespace>[\w-]*))?"
)
_DURATIONS = {"visibility_timeout": 30.0, "reply_ttl": 86400.0, "revocation_ttl": 30 * 86400.0}
_CHOICES: dict[str, tuple[Any, ...]] = {
    "priority_order": (None, "highest_first", "lowest_first"),
    "delay_on_server": (True, False),
}
"""The first one is the default."""
_MAX_DURATION = 366 * 86400
# kombu keeps its own retry policy in the same dict. Every publish is confirmed.
_KOMBU_OPTIONS = {
    *("max_retries", "interval_start", "interval_step", "interval_max", "retry_errors"),
    *("connect_retries_timeout", "errback", "callback", "on_revive", "confirm_publish"),
}


@dataclass(frozen=True)
class Settings:
    urls: list[str]
    namespace: str
    """Starts the name of every queue, topic and key, followed by a dot."""
    visibility_timeout: float
    reply_ttl: float
    revocation_ttl: float
    publish_timeout: float | None
    timeout: float | None
    priority_order: str | None
    delay_on_server: bool
    client_options: Options = field(repr=False)

    @property
    def uri(self) -> str:
        return ";".join(f"{it.replace('http', 'coracle', 1)}/{self.namespace}" for it in self.urls)


def load_backend_settings(app: Any, url: str | None) -> Settings:
    """A bare scheme, or the broker's own URL, stands for the settings of a Coracle broker."""
    advice.check_backend(app)
    conf, url = app.conf, url or "coracle://"
    options = dict(conf.result_backend_transport_options)
    options.pop("global_keyprefix", None)  # Celery's base class applies it.
    broker = conf.broker_write_url or ""
    broker = broker if isinstance(broker, str) else ";".join(broker)
    is_coracle = broker.startswith("coracle") or "coracle" in str(conf.broker_transport)
    is_bare = url == "coracle://" or (url == "coracles://" and broker.startswith(url))
    if is_coracle and (is_bare or url == broker):
        url, options = broker or url, {**conf.broker_transport_options, **options}
    try:
        return load_settings(Connection(url, transport="coracle", transport_options=options))
    except InvalidError as error:
        raise InvalidError(f"result_backend takes the settings of a broker, and {error}") from None


def load_settings(connection: Any) -> Settings:
    """Validates the settings of a `kombu.Connection`. It opens no file and no connection."""
    if connection.ssl:
        raise InvalidError(
            "broker_use_ssl is not supported; use a coracles:// URL, "
            "and set cacert, cert and key in broker_transport_options"
        )
    # With several URLs, kombu overwrites these fields itself when it retries.
    parts = (connection.userid, connection.password, connection.port)
    if not connection.alt and (any(parts) or connection.virtual_host != "/"):
        raise InvalidError(
            "broker_user, broker_password, broker_port and broker_vhost are not supported; "
            "use broker_url and broker_transport_options"
        )
    given = {k: v for k, v in connection.transport_options.items() if k not in _KOMBU_OPTIONS}
    known = [*_DURATIONS, *_CHOICES, "publish_timeout", *Options.__annotations__]
    if unknown := given.keys() - known:
        raise InvalidError(
            f"the Coracle transport has no option {min(unknown)!r}; "
            f"broker_transport_options accepts {', '.join(known)}"
        )
    own: dict[str, Any] = {k: _duration(k, given.pop(k, it)) for k, it in _DURATIONS.items()}
    advice.check_visibility(own["visibility_timeout"])
    for name, choices in _CHOICES.items():
        own[name] = given.pop(name, choices[0])
        if own[name] not in choices:
            raise InvalidError(f"{name} must be one of {choices}, not {own[name]!r}")
    for name in ("timeout", "publish_timeout"):
        own[name] = None if given.get(name) is None else seconds(given[name], name)
        if own[name] == 0:
            raise InvalidError(f"{name} must be greater than zero")
    given.pop("publish_timeout", None)
    options = cast(Options, given)

    # "localhost" is kombu's default for a connection without a URL.
    only = "coracle://" if connection.hostname in (None, "", "localhost") else connection.hostname
    urls = [_parse(it) for it in connection.alt or [only]]
    namespaces = {it["namespace"] for it in urls if it["namespace"]} or {"celery"}
    if len(namespaces) > 1:
        raise InvalidError(f"the broker URLs name different namespaces: {sorted(namespaces)}")
    nodes = [
        f"{SCHEMES[it['scheme']]}://{it['host']}:{it['port'] or 7070}" for it in urls if it["host"]
    ]
    endpoints = load_config(nodes or None, options).endpoints
    has_tls_option = any(given.get(it) for it in ("cacert", "cert", "ssl_context"))
    wants_tls = has_tls_option or any(it["scheme"] == "coracles" for it in urls)
    if wants_tls and (plain := [it for it in endpoints if not it.is_tls]):
        raise InvalidError(
            f"the broker settings ask for TLS, but {plain[0]!r} does not use it; "
            "use coracles:// in broker_url, or https:// in CORACLE_URL"
        )
    return Settings(list(map(repr, endpoints)), namespaces.pop(), client_options=options, **own)


def _parse(url: str) -> re.Match[str]:
    if match := _URL.fullmatch(url.strip()):
        return match
    # The URL is not quoted, because it may contain a password.
    raise InvalidError(
        "the broker URL must be coracle://HOST:PORT/NAMESPACE, or coracles:// for TLS; separate "
        "several URLs with semicolons, use only letters, digits, _ and - in the namespace, "
        "and put credentials in broker_transport_options"
    )


def _duration(name: str, value: object) -> float:
    if not 1 <= (result := seconds(value, name)) <= _MAX_DURATION:
        raise InvalidError(f"{name} must be from 1 second to 366 days, not {value!r}")
    return result
