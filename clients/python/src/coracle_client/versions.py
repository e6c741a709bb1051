"""The versions that keys keep under a versioned prefix."""

import builtins

from .errors import InvalidError
from .fence import Fencing, fenced
from .generated.models import Deleted, KeyDiff, KeyVersion, KeyVersions, RolledBack
from .runtime.blocking import blocking
from .runtime.engine import Core
from .transport.request import read, utf8, write

_PAGE_SIZE = 1000


class _Versions:
    def __init__(self, core: Core, key: str | bytes | None, prefix: str | bytes | None) -> None:
        self._core = core
        if key is not None and prefix is None:
            self._scope = {"key": utf8(key, "the key")}
        elif prefix is not None and key is None:
            self._scope = {"prefix": utf8(prefix, "the prefix")}
        else:
            raise InvalidError("pass either a key or a prefix to select versions")


class AsyncVersions(_Versions):
    """The versions of one key or prefix, which must lie within one versioned prefix."""

    async def list(
        self, *, limit: int | None = None, revision: int | None = None
    ) -> builtins.list[KeyVersion]:
        """Returns the versions up to `revision`, newest first. A deletion has no `entry`."""
        versions: builtins.list[KeyVersion] = []
        cursor = None
        while True:
            size = _PAGE_SIZE if limit is None else min(limit - len(versions), _PAGE_SIZE)
            query = {**self._scope, "revision": revision, "limit": size, "cursor": cursor}
            page = (await self._core.send(read("/v1/versions", query))).decode(KeyVersions)
            versions += page.items
            cursor = page.next_cursor
            if cursor is None or len(versions) == limit:
                return versions

    async def diff(self, from_: int, to: int | None = None) -> KeyDiff:
        """Returns all keys that differ between two revisions. The default `to` is the latest."""
        items = []
        cursor = None
        while True:
            query = {**self._scope, "from": from_, "to": to, "limit": _PAGE_SIZE, "cursor": cursor}
            page = (await self._core.send(read("/v1/versions/diff", query))).decode(KeyDiff)
            items += page.raw["items"]
            cursor = page.next_cursor
            if cursor is None:
                return KeyDiff.decode({**page.raw, "items": items})

    async def rollback(
        self,
        revision: int,
        *,
        if_unchanged_since: int | None = None,
        comment: str | None = None,
        fence: Fencing | None = None,
    ) -> RolledBack:
        """Restores the state at `revision` atomically, which deletes the keys created since.

        It fails with `revision_mismatch` if a key has changed after `if_unchanged_since`, such as
        the `to` of a diff, and with `compacted` if a needed version is gone.
        """
        query = {"revision": revision, "if_unchanged_since": if_unchanged_since, "comment": comment}
        request = write("POST", "/v1/versions/rollback", {**self._scope, **query})
        return (await self._core.send(fenced(request, fence))).decode(RolledBack)

    async def purge(self) -> int:
        """Removes all versions except the current ones, and returns how many."""
        request = write("DELETE", "/v1/versions", self._scope)
        return (await self._core.send(request)).decode(Deleted).deleted


class Versions(_Versions):
    """The blocking form of `AsyncVersions`."""

    list = blocking(AsyncVersions.list)
    diff = blocking(AsyncVersions.diff)
    rollback = blocking(AsyncVersions.rollback)
    purge = blocking(AsyncVersions.purge)
