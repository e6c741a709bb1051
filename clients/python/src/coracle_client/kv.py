"""The key-value store."""

import base64
import builtins
import re
from collections.abc import Mapping
from datetime import datetime
from typing import Any, Literal
from urllib.parse import quote_from_bytes

from .duration import Duration, milliseconds, seconds
from .errors import InvalidError, ProblemError, ProtocolError
from .expiry import expiry_fields
from .fence import Fencing, fenced
from .generated import codes
from .generated.models import (
    Deleted,
    Entry,
    KvHistory,
    KvList,
    KvVersion,
    Put,
    VersionPolicies,
    VersionPolicy,
)
from .mirror import AsyncMirror, KeyCopy, Mirror
from .runtime.blocking import blocking, blocking_as
from .runtime.engine import Core
from .runtime.opening import opening
from .session import BaseSession, session_id
from .stream import AsyncStream, Reader, Stream
from .transport.request import read, utf8, with_query, write
from .transport.response import Response
from .value import Value, ValueLike
from .versions import AsyncVersions, Versions
from .watch import Update, open_watch

Key = str | bytes
"""Keys are bytes. Responses use `str`, with surrogates for any bytes that are not UTF-8."""
Consistency = Literal["linearizable", "stale"]

_PAGE_SIZE = 1000
_POLICIES = "/v1/versions/policies"
_PLAIN_KEY = re.compile(r"[\w-][\w.-]*(?:/[\w-][\w.-]*)*", re.ASCII)
"""A key that needs no escaping."""


def key_target(key: Key) -> str:
    if type(key) is str and _PLAIN_KEY.fullmatch(key):
        return f"/v1/kv/{key}"
    raw = utf8(key, "the key")
    if not raw:
        raise InvalidError("the key cannot be empty")
    # Proxies and URL libraries would rewrite a path with such a segment.
    if any(part in (b"", b".", b"..") for part in raw.split(b"/")):
        return with_query("/v1/kv", {"key": raw})
    return f"/v1/kv/{quote_from_bytes(raw, safe='/')}"


def key_field(key: Key, field: str = "key") -> dict[str, object]:
    """Returns the JSON field that carries a key."""
    raw = utf8(key, f"the {field}")
    try:
        return {field: raw.decode()}
    except UnicodeDecodeError:
        return {f"{field}_base64": base64.b64encode(raw).decode()}


def _entry(key: Key, response: Response) -> Entry:
    """Converts the response to a read, whose body is the value and whose headers are the rest."""
    headers = response.headers
    fields = key_field(key)
    for name, header in ("session", "coracle-session"), ("expires_at", "coracle-expires-at"):
        if header in headers:
            fields[name] = headers[header]

    try:
        fields["create_revision"] = int(headers["coracle-create-revision"])
        # A proxy may remove or change the tag.
        modified = headers.get("coracle-mod-revision") or headers["etag"].strip('W/"')
        fields["mod_revision"] = int(modified)
        fields["version"] = int(headers["coracle-version"])
        return Entry.with_value(fields, Value(response.body, headers["content-type"]))
    except KeyError, ValueError:
        raise response.unexpected() from None


def _range(prefix: Key | None, start: Key | None = None, end: Key | None = None) -> dict[str, Any]:
    given = {"prefix": prefix, "start": start, "end": end}
    return {name: utf8(key, name) for name, key in given.items() if key is not None}


class _Kv:
    def __init__(self, core: Core) -> None:
        self._core = core

    async def _pages[P: (KvList, KvHistory)](
        self, target: str, model: type[P], query: Mapping[str, object]
    ) -> list[P]:
        pages: list[P] = []
        position = {"revision": query.get("revision")}
        while True:
            request = read(target, {**query, "revision": None, "limit": _PAGE_SIZE, **position})
            pages.append((await self._core.send(request)).decode(model))
            if pages[-1].next_cursor is None:
                return pages
            position = {"cursor": pages[-1].next_cursor}

    async def _set_lifetime(
        self, key: Key, query: Mapping[str, object], fence: Fencing | None
    ) -> Put:
        request = write("PUT", key_target(key), {"keep_value": True, **query})
        return (await self._core.send(fenced(request, fence))).decode(Put)

    def _watch(
        self, key: Key | None, prefix: Key | None, after: int | None, heartbeat: Duration | None
    ) -> Reader[Update[Entry]]:
        if (key is None) == (prefix is None):
            raise InvalidError("pass either a key or a prefix to watch")
        target = with_query("/v1/kv", _range(prefix)) if key is None else key_target(key)
        return open_watch(self._core, target, Entry, after, heartbeat)


class AsyncKv(_Kv):
    """Reads, writes and watches keys."""

    async def get(
        self, key: Key, *, revision: int | None = None, consistency: Consistency | None = None
    ) -> Entry | None:
        """Returns the key's value and revisions, or `None` if it does not exist."""
        query = {"revision": revision, "consistency": consistency}
        try:
            return _entry(key, await self._core.send(read(key_target(key), query)))
        except ProblemError as error:
            if error.code == codes.KEY_NOT_FOUND:
                return None
            raise

    async def put(
        self,
        key: Key,
        value: ValueLike,
        *,
        if_match: int | None = None,
        if_absent: bool = False,
        fence: Fencing | None = None,
        session: BaseSession | None = None,
        ttl: Duration | None = None,
        keep_session: bool = False,
        comment: str | None = None,
        expires_in: Duration | None = None,
        expires_at: datetime | None = None,
        keep_expiry: bool = False,
    ) -> Put:
        """Writes a key.

        `if_match` requires that `mod_revision`, and `if_absent` requires a new key. The key is
        deleted at the deadline `expires_in` or `expires_at`, or when `session` ends, or after
        `ttl`, which is a session that the client does not renew. Otherwise the key becomes
        permanent, unless `keep_expiry` or `keep_session` keeps its deadline or session. With
        them, `expires_in` or `expires_at` applies only if the key has neither.
        `comment` is stored with the version that the write creates under a versioned prefix.
        """
        query = {
            "if_match": if_match,
            "if_none_match": "*" if if_absent else None,
            "session": session_id(session),
            "ttl": milliseconds(ttl, "ttl"),
            "keep_session": keep_session or None,
            "keep_expiry": keep_expiry or None,
            "comment": comment,
            **expiry_fields(expires_in, expires_at),
        }
        request = write("PUT", key_target(key), query).with_value(value)
        return (await self._core.send(fenced(request, fence))).decode(Put)

    async def expire(
        self,
        key: Key,
        expires_in: Duration | None = None,
        *,
        expires_at: datetime | None = None,
        if_match: int | None = None,
        fence: Fencing | None = None,
    ) -> Put:
        """Gives a key a deadline without rewriting its value, or raises `key_not_found`."""
        if expires_in is None and expires_at is None:
            raise InvalidError("pass expires_in or expires_at; persist() removes a deadline")
        query = {"if_match": if_match, **expiry_fields(expires_in, expires_at)}
        return await self._set_lifetime(key, query, fence)

    async def persist(
        self, key: Key, *, if_match: int | None = None, fence: Fencing | None = None
    ) -> Put:
        """Removes a key's deadline or session but keeps its value, or raises `key_not_found`."""
        return await self._set_lifetime(key, {"if_match": if_match}, fence)

    async def append(
        self,
        prefix: Key,
        value: ValueLike,
        *,
        fence: Fencing | None = None,
        session: BaseSession | None = None,
        ttl: Duration | None = None,
        comment: str | None = None,
        expires_in: Duration | None = None,
        expires_at: datetime | None = None,
    ) -> Put:
        """Writes a new key under a prefix that ends with `/`. Such keys sort in write order."""
        query = {
            "session": session_id(session),
            "ttl": milliseconds(ttl, "ttl"),
            "comment": comment,
            **expiry_fields(expires_in, expires_at),
        }
        request = write("POST", key_target(prefix), query).with_value(value)
        return (await self._core.send(fenced(request, fence))).decode(Put)

    async def delete(
        self,
        key: Key,
        *,
        if_match: int | None = None,
        fence: Fencing | None = None,
        comment: str | None = None,
    ) -> bool:
        """Deletes a key, and returns whether it existed."""
        request = write("DELETE", key_target(key), {"if_match": if_match, "comment": comment})
        return (await self._core.send(fenced(request, fence))).decode(Deleted).deleted > 0

    async def delete_range(
        self,
        *,
        prefix: Key | None = None,
        start: Key | None = None,
        end: Key | None = None,
        all: bool = False,
        fence: Fencing | None = None,
        comment: str | None = None,
    ) -> int:
        """Deletes many keys, not atomically, and returns how many. All keys need `all=True`."""
        query = {**_range(prefix, start, end), "all": all or None, "comment": comment}
        request = write("DELETE", "/v1/kv", query)
        return (await self._core.send(fenced(request, fence))).decode(Deleted).deleted

    async def list(
        self,
        prefix: Key | None = None,
        *,
        start: Key | None = None,
        end: Key | None = None,
        contains: str | None = None,
        revision: int | None = None,
        consistency: Consistency | None = None,
    ) -> builtins.list[Entry]:
        """Returns all keys in the range at one revision. Use `api.kv_list` for single pages.

        `contains` selects the keys that contain this text, ignoring case.
        """
        query = {**_range(prefix, start, end), "revision": revision, "consistency": consistency}
        query["contains"] = contains
        return [it for page in await self._pages("/v1/kv", KvList, query) for it in page.items]

    async def keys(
        self, prefix: Key | None = None, *, contains: str | None = None
    ) -> builtins.list[str]:
        """Returns the keys under a prefix, without transferring their values."""
        query = {**_range(prefix), "contains": contains, "keys_only": True}
        return [it.key for page in await self._pages("/v1/kv", KvList, query) for it in page.items]

    async def count(self, prefix: Key | None = None, *, contains: str | None = None) -> int:
        """Returns the number of keys under a prefix."""
        query = {**_range(prefix), "contains": contains, "count_only": True}
        counts = [page.count for page in await self._pages("/v1/kv", KvList, query)]
        if None in counts:
            raise ProtocolError("the response to counting keys has no count")
        return sum(filter(None, counts))

    async def history(self, key: Key) -> builtins.list[KvVersion]:
        """Returns a key's changes that have not been compacted, oldest first. See `versions`."""
        pages = await self._pages(key_target(key), KvHistory, {"history": True})
        return [version for page in reversed(pages) for version in page.items]

    def versions(self, key: Key | None = None, *, prefix: Key | None = None) -> AsyncVersions:
        """Returns a handle to the versions of a key or a prefix under a versioned prefix."""
        return AsyncVersions(self._core, key, prefix)

    async def set_version_policy(
        self, prefix: Key, *, keep: int | None = None, keep_deleted: Duration | None = None
    ) -> VersionPolicy:
        """Makes each key under a prefix keep its last versions, or changes the prefix's policy.

        An omitted setting keeps its value. The defaults are 20 versions and 30 days.
        """
        query: dict[str, object] = {"keep": keep}
        query["keep_deleted"] = milliseconds(keep_deleted, "keep_deleted")
        query |= {"prefix": utf8(prefix, "the prefix"), "merge": True}
        request = write("PUT", _POLICIES, query)
        return (await self._core.send(request)).decode(VersionPolicy)

    async def version_policies(self) -> builtins.list[VersionPolicy]:
        """Returns the versioned prefixes that the caller may read."""
        return (await self._core.send(read(_POLICIES))).decode(VersionPolicies).items

    async def delete_version_policy(self, prefix: Key) -> bool:
        """Removes a prefix's policy and versions, but not its keys. Returns whether it existed."""
        request = write("DELETE", _POLICIES, {"prefix": utf8(prefix, "the prefix")})
        return (await self._core.send(request)).decode(Deleted).deleted > 0

    @opening
    async def mirror(self, prefix: Key, *, heartbeat: Duration = 5) -> AsyncMirror:
        """Loads the keys under a prefix into a mapping that stays current until it is closed.

        It leaves a frozen node after two and a half times `heartbeat`.
        """
        target = with_query("/v1/kv", {"prefix": utf8(prefix, "the prefix")})
        copy = KeyCopy(self._core, target, seconds(heartbeat, "heartbeat"))
        await copy.load()
        return AsyncMirror(copy)

    def watch(
        self,
        key: Key | None = None,
        *,
        prefix: Key | None = None,
        after: int | None = None,
        heartbeat: Duration | None = None,
    ) -> AsyncStream[Update[Entry]]:
        """Streams a snapshot and then each change, or only the changes after a revision."""
        return AsyncStream(self._watch(key, prefix, after, heartbeat))


class Kv(_Kv):
    """The blocking form of `AsyncKv`."""

    get = blocking(AsyncKv.get)
    put = blocking(AsyncKv.put)
    expire = blocking(AsyncKv.expire)
    persist = blocking(AsyncKv.persist)
    append = blocking(AsyncKv.append)
    delete = blocking(AsyncKv.delete)
    delete_range = blocking(AsyncKv.delete_range)
    list = blocking(AsyncKv.list)
    keys = blocking(AsyncKv.keys)
    count = blocking(AsyncKv.count)
    history = blocking(AsyncKv.history)
    set_version_policy = blocking(AsyncKv.set_version_policy)
    version_policies = blocking(AsyncKv.version_policies)
    delete_version_policy = blocking(AsyncKv.delete_version_policy)
    mirror = blocking_as(AsyncKv.mirror, lambda mirror: Mirror(mirror._copy))

    def versions(self, key: Key | None = None, *, prefix: Key | None = None) -> Versions:
        """Returns a handle to the versions of a key or a prefix under a versioned prefix."""
        return Versions(self._core, key, prefix)

    def watch(
        self,
        key: Key | None = None,
        *,
        prefix: Key | None = None,
        after: int | None = None,
        heartbeat: Duration | None = None,
    ) -> Stream[Update[Entry]]:
        """Streams a snapshot and then each change, or only the changes after a revision."""
        return Stream(self._watch(key, prefix, after, heartbeat))
