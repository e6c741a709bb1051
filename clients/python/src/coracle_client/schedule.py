"""Schedules, which send a message to a queue or a topic at set times, once per cluster."""

from typing import Unpack

from .errors import InvalidError
from .generated import bodies, models
from .queue.handle import AsyncQueue, Queue
from .resource import AsyncResource, Resource
from .runtime.blocking import blocking, blocking_as
from .transport.request import write


class AsyncSchedule(AsyncResource[models.Schedule]):
    """A schedule. Its messages have the headers `schedule`, `schedule-run` and `schedule-time`."""

    _family, _model = "schedules", models.Schedule

    async def configure(self, **settings: Unpack[bodies.ScheduleConfigRequest]) -> models.Schedule:
        """Creates or replaces the schedule. It needs one of `cron`, `every` and `at`.

        `at` is a `datetime` with a time zone, or RFC 3339 text.
        Repeating the call changes nothing, so every instance can make it at startup.
        """
        request = write("PUT", self._path).with_json(settings)
        return (await self._core.send(request)).decode(models.Schedule)

    async def queue(self) -> AsyncQueue:
        """Reads the schedule, and returns the queue that gets its messages."""
        name = (await self._show()).config.queue
        if name is None:
            raise InvalidError(f"schedules/{self.name} has no queue; subscribe to its topic")
        return AsyncQueue(self._core, name)

    async def pause(self) -> models.Schedule:
        """Stops firing. Messages that were already sent stay in the queue."""
        request = write("POST", f"{self._path}/pause")
        return (await self._core.send(request)).decode(models.Schedule)

    async def resume(self) -> models.Schedule:
        """Continues after `pause`, without firing the times of the pause."""
        request = write("POST", f"{self._path}/resume")
        return (await self._core.send(request)).decode(models.Schedule)

    async def trigger(self) -> models.ScheduleTriggered:
        """Runs the schedule now, in addition to its due times."""
        request = write("POST", f"{self._path}/trigger")
        return (await self._core.send(request)).decode(models.ScheduleTriggered)

    async def delete(self) -> None:
        """Deletes the schedule, but not the messages that it has sent."""
        (await self._core.send(write("DELETE", self._path))).decode(models.Deleted)


class Schedule(Resource[models.Schedule]):
    """The blocking form of `AsyncSchedule`."""

    _family, _model = "schedules", models.Schedule

    configure = blocking(AsyncSchedule.configure)
    queue = blocking_as(AsyncSchedule.queue, lambda queue: Queue(queue._core, queue.name))
    pause = blocking(AsyncSchedule.pause)
    resume = blocking(AsyncSchedule.resume)
    trigger = blocking(AsyncSchedule.trigger)
    delete = blocking(AsyncSchedule.delete)
