"""Clients for the Coracle coordination service: `Coracle`, and `AsyncCoracle` for asyncio."""

from .activity import Changed
from .async_client import AsyncCoracle
from .barrier import AsyncBarrier, AsyncParty, Barrier, Party
from .call_timeout import call_timeout
from .client import Coracle
from .config import Config, Options
from .counter import AsyncCounter, Counter
from .duration import Duration
from .election import AsyncElection, AsyncLeadership, Election, Leadership
from .errors import (
    ClaimLostError,
    ClosedError,
    CoracleError,
    InvalidError,
    NotAcquiredError,
    ProblemError,
    ProtocolError,
    SessionLostError,
    TlsError,
    UnreachableError,
)
from .fence import AsyncFence, Fence, FencingToken
from .generated import bodies, codes, models
from .group import AsyncGroup, AsyncMembership, Group, Membership
from .held import AsyncHeld, Held
from .kv import AsyncKv, Kv
from .latch import AsyncLatch, Latch
from .lock import AsyncLock, AsyncLocks, Lock, Locks
from .mirror import AsyncMirror, AsyncNextChange, Mirror, NextChange
from .queue.consumer import Jobs
from .queue.handle import AsyncQueue, Queue
from .queue.job import AsyncJob, Job
from .rate import AsyncRateLimit, RateLimit
from .schedule import AsyncSchedule, Schedule
from .semaphore import AsyncSemaphore, Semaphore
from .service.handle import AsyncService, Service
from .service.health import HealthWarning
from .service.registration import AsyncRegistration, Registration
from .service.resolver import AsyncResolver, Resolver
from .session import AsyncSession, Session
from .stream import AsyncStream, Stream
from .topic import AsyncSubscription, AsyncTopic, Subscription, Topic
from .txn import AsyncTxn, Txn
from .value import Value
from .versions import AsyncVersions, Versions
from .watch import Change, Gap, Snapshot, Update

__all__ = [
    "AsyncBarrier",
    "AsyncCoracle",
    "AsyncCounter",
    "AsyncElection",
    "AsyncFence",
    "AsyncGroup",
    "AsyncHeld",
    "AsyncJob",
    "AsyncKv",
    "AsyncLatch",
    "AsyncLeadership",
    "AsyncLock",
    "AsyncLocks",
    "AsyncMembership",
    "AsyncMirror",
    "AsyncNextChange",
    "AsyncParty",
    "AsyncQueue",
    "AsyncRateLimit",
    "AsyncRegistration",
    "AsyncResolver",
    "AsyncSchedule",
    "AsyncSemaphore",
    "AsyncService",
    "AsyncSession",
    "AsyncStream",
    "AsyncSubscription",
    "AsyncTopic",
    "AsyncTxn",
    "AsyncVersions",
    "Barrier",
    "Change",
    "Changed",
    "ClaimLostError",
    "ClosedError",
    "Config",
    "Coracle",
    "CoracleError",
    "Counter",
    "Duration",
    "Election",
    "Fence",
    "FencingToken",
    "Gap",
    "Group",
    "HealthWarning",
    "Held",
    "InvalidError",
    "Job",
    "Jobs",
    "Kv",
    "Latch",
    "Leadership",
    "Lock",
    "Locks",
    "Membership",
    "Mirror",
    "NextChange",
    "NotAcquiredError",
    "Options",
    "Party",
    "ProblemError",
    "ProtocolError",
    "Queue",
    "RateLimit",
    "Registration",
    "Resolver",
    "Schedule",
    "Semaphore",
    "Service",
    "Session",
    "SessionLostError",
    "Snapshot",
    "Stream",
    "Subscription",
    "TlsError",
    "Topic",
    "Txn",
    "UnreachableError",
    "Update",
    "Value",
    "Versions",
    "bodies",
    "call_timeout",
    "codes",
    "models",
]
