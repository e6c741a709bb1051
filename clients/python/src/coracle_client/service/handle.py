"""The handle of one service."""

import asyncio
import os
from collections.abc import Mapping, Sequence
from typing import Literal, Unpack

from ..claim import BRIEF_WAIT
from ..duration import Duration, milliseconds, seconds
from ..errors import ProblemError
from ..generated import bodies, codes, models
from ..keepalive import DEFAULT_TTL
from ..resource import Named
from ..runtime.blocking import blocking, blocking_as
from ..runtime.opening import opening
from ..stream import AsyncStream, Stream
from ..transport.request import read, segment, settings_change, write
from ..watch import Update, open_watch
from .health import HealthCheck, Probe
from .instance_copy import InstanceCopy
from .registration import AsyncRegistration, Registrar, Registration
from .resolver import AsyncResolver, Resolver

Strategy = Literal["round_robin", "random", "weighted", "least", "sticky"]


class _Service(Named):
    _family = "services"

    def _instance_path(self, id: str) -> str:
        return f"{self._path}/instances/{segment(id, 'the instance ID')}"


class AsyncService(_Service):
    @opening
    async def register(
        self,
        *,
        id: str | None = None,
        stand_by: bool = False,
        ttl: Duration = DEFAULT_TTL,
        linger: Duration = 1,
        check: Probe | None = None,
        check_interval: Duration = 5,
        check_timeout: Duration = 2,
        **instance: Unpack[bodies.Registration],
    ) -> AsyncRegistration:
        """Registers an `address` and `port`. Without a `check`, call it once the port is listening.

        The default `id` is random. `linger` is how long closing waits after it has deregistered.
        If another process registers the same `id`, this registration ends. With `stand_by` or the
        default ID, it is only suspended until that instance is gone.

        `check` decides the status, and the instance is not picked until it first succeeds. It fails
        by raising, by returning a false value other than `None`, or by exceeding `check_timeout`.
        Raising `HealthWarning` sets the status `warning`. The sync client calls it in a thread, and
        the asyncio client on the event loop, where it can be async.
        """
        engine, pause = self._core.engine, seconds(linger, "linger")
        engine.check_open()
        stand_by = stand_by or id is None
        id = os.urandom(8).hex() if id is None else id
        path = self._instance_path(id)
        # The sync client shares this code.
        loop = asyncio.get_running_loop() if isinstance(self, AsyncService) else None
        health = None if check is None else HealthCheck(check, check_interval, check_timeout, loop)
        registrar = Registrar(
            engine, self.name, path, id, dict(instance), seconds(ttl, "ttl"), health, stand_by
        )
        try:
            await engine.wait(registrar.registered, registrar.task.done)
        except BaseException as error:
            registrar.end("released")
            if not isinstance(error, GeneratorExit):
                await engine.wait(registrar.task.done, timeout=BRIEF_WAIT)
            raise
        if not registrar.registered.is_set:
            registrar.task.result()
        engine.check_open()
        return AsyncRegistration(registrar, pause)

    @opening
    async def resolver(
        self,
        *,
        tags: Sequence[str] = (),
        version: str | None = None,
        meta: Mapping[str, str] | None = None,
    ) -> AsyncResolver:
        """Loads the healthy instances that match the filters into a copy that stays current."""
        filters = {"tag": tags, "version": version, "meta": meta}
        copy = InstanceCopy(self._core, self.name, self._path, filters)
        await copy.load()
        return AsyncResolver(copy)

    async def instances(
        self,
        *,
        healthy: bool = False,
        tags: Sequence[str] = (),
        version: str | None = None,
        zone: str | None = None,
        meta: Mapping[str, str] | None = None,
    ) -> list[models.Instance]:
        """Returns the instances that match the filters."""
        query = {"healthy": healthy or None, "tag": tags, "version": version, "zone": zone}
        try:
            response = await self._core.send(read(self._path, {**query, "meta": meta}))
        except ProblemError as error:
            if error.code == codes.SERVICE_NOT_FOUND:
                return []
            raise
        return response.decode(models.ServiceInstances).items

    async def pick(
        self,
        strategy: Strategy | None = None,
        *,
        key: str | None = None,
        zone: str | None = None,
        exclude: Sequence[str] = (),
        tags: Sequence[str] = (),
        version: str | None = None,
        meta: Mapping[str, str] | None = None,
        wait: Duration = 0,
    ) -> models.Instance:
        """Lets the server pick an instance. A `resolver()` needs no request for each pick."""
        query = {"strategy": strategy, "key": key, "zone": zone, "exclude": exclude}
        request = read(
            f"{self._path}/pick", {**query, "tag": tags, "version": version, "meta": meta}
        )
        request.wait = seconds(wait, "wait")
        return (await self._core.send(request)).decode(models.Picked).items[0]

    async def report(self, id: str, *, ok: bool) -> None:
        """Reports the outcome of a call. Consecutive errors eject the instance for a while."""
        query = {"result": "ok" if ok else "error"}
        request = write("POST", f"{self._instance_path(id)}/report", query)
        (await self._core.send(request)).decode(models.Instance)

    async def drain(self, id: str, *, deadline: Duration | None = None) -> models.Instance:
        """Stops picking an instance, and removes it after `deadline`."""
        query = {"deadline": milliseconds(deadline, "deadline")}
        request = write("POST", f"{self._instance_path(id)}/drain", query)
        return (await self._core.send(request)).decode(models.Instance)

    async def deregister(self, id: str) -> None:
        """Removes an instance of any client."""
        (await self._core.send(write("DELETE", self._instance_path(id)))).decode(models.Deleted)

    async def configure(
        self,
        *,
        reset: Sequence[str] = (),
        merge: bool = True,
        **settings: Unpack[bodies.ServiceConfigRequest],
    ) -> models.Service:
        """Changes the given settings. Those in `reset`, or `"all"`, return to their defaults.

        `merge` has no effect.
        """
        request = settings_change(self._path, settings, reset)
        return (await self._core.send(request)).decode(models.Service)

    def watch(
        self, *, after: int | None = None, heartbeat: Duration | None = None
    ) -> AsyncStream[Update[models.Instance]]:
        """Streams all instances and then their changes. To route calls, use `resolver()`."""
        return AsyncStream(open_watch(self._core, self._path, models.Instance, after, heartbeat))


class Service(_Service):
    """The blocking form of `AsyncService`."""

    register = blocking_as(
        AsyncService.register, lambda it: Registration(it._registrar, it._linger)
    )
    resolver = blocking_as(AsyncService.resolver, lambda it: Resolver(it._copy))
    instances = blocking(AsyncService.instances)
    pick = blocking(AsyncService.pick)
    report = blocking(AsyncService.report)
    drain = blocking(AsyncService.drain)
    deregister = blocking(AsyncService.deregister)
    configure = blocking(AsyncService.configure)

    def watch(
        self, *, after: int | None = None, heartbeat: Duration | None = None
    ) -> Stream[Update[models.Instance]]:
        """Streams all instances and then their changes. To route calls, use `resolver()`."""
        return Stream(open_watch(self._core, self._path, models.Instance, after, heartbeat))
