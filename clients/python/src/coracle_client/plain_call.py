"""Sends the generated calls of `client.api`."""

from typing import Any

from .duration import seconds
from .model import Model
from .runtime.engine import Core
from .transport.request import Request, with_query
from .transport.response import Response
from .value import ValueLike


class PlainCalls:
    def __init__(self, core: Core) -> None:
        self._core = core

    async def _call[M: Model](
        self, method: str, path: str, model: type[M], query: dict[str, object], **options: Any
    ) -> M:
        return (await self._send(method, path, query, **options)).decode(model)

    async def _call_optional[M: Model](
        self, method: str, path: str, model: type[M], query: dict[str, object], **options: Any
    ) -> M | None:
        response = await self._send(method, path, query, **options)
        return None if response.status in (204, 304) else response.decode(model)

    async def _send(
        self,
        method: str,
        path: str,
        query: dict[str, object],
        *,
        json: object = None,
        value: ValueLike | None = None,
        needs_key: bool = False,
        authenticated: bool = True,
    ) -> Response:
        wait = query.pop("wait", None)
        request = Request(method, with_query(path, query))
        request.needs_key, request.authenticated = needs_key, authenticated
        if wait is not None:
            request.wait = seconds(wait, "wait")
        if json is not None:
            request.with_json(json)
        if value is not None:
            request.with_value(value)
        return await self._core.send(request)
