/// <reference lib="es2022" preserve="true" />
/// <reference lib="esnext.disposable" preserve="true" />

export { Coracle } from './client.js';
export {
  AbortError,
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
  isProblem,
} from './errors.js';
export { ERROR_CODES } from './generated/codes.js';
export { HealthWarning } from './service/health.js';
export { authority } from './service/service.js';
export { Value } from './value.js';

export type { ChangesOptions, ChangesUpdate, HistoryEvent, HistoryOptions, SummaryUpdate } from './activity.js';
export type { Arrival, Barrier, LeaveOptions } from './barrier.js';
export type { Block } from './claim/acquire.js';
export type { Held } from './claim/held.js';
export type { ClaimOptions, WaitOptions } from './claim/request.js';
export type { ClientOptions, TlsOptions } from './config.js';
export type { CallOptions, ReadOptions, WriteOptions } from './core.js';
export type { AddOptions, Counter, CounterEvent } from './counter.js';
export type { Duration } from './duration.js';
export type { CampaignOptions, Election, Leadership } from './election.js';
export type { Effect, LossReason, ProblemDocument } from './errors.js';
export type { ExpiryOptions, KeepExpiryOptions } from './expiry.js';
export type { Fence, FencingToken } from './fence.js';
export type { Api } from './generated/api.js';
export type { ErrorCode } from './generated/codes.js';
/** The objects of the HTTP API. They keep its field names, such as `mod_revision`. */
export type * as api from './generated/types.js';
export type { Group } from './group.js';
export type { AppendOptions, DeleteOptions, Entry, GetOptions, Key, KeyRange } from './kv.js';
export type { CommentOptions, Kv, KvEvent, ListOptions, PutOptions, VersionPolicyOptions } from './kv.js';
export type { Latch } from './latch.js';
export type { Lock, LockName, LockOptions, Locks, LocksOptions } from './lock.js';
export type { JoinOptions, MemberData, Membership } from './membership.js';
export type { Assignment } from './slots.js';
export type { Mirror } from './mirror.js';
export type { Delivery, NackOptions } from './queue/delivery.js';
export type { ReceiveOptions } from './queue/inbox.js';
export type { GuardOptions, Job, MessageFilter, MessageOptions, Queue } from './queue/queue.js';
export type { SendAllOptions, SendOptions } from './queue/queue.js';
export type { Handler, WorkOptions } from './queue/worker.js';
export type { RateLimit, RateOptions, TakeOptions } from './rate.js';
export type { Schedule } from './schedule.js';
export type { Semaphore, SemaphoreOptions } from './semaphore.js';
export type { HealthCheckOptions } from './service/health.js';
export type { InstanceChanges, RegisterOptions, Registration, RegistrationState } from './service/registration.js';
export type { LocalPickOptions, Resolver } from './service/resolver.js';
export type { InstanceFilter, PickOptions, Service } from './service/service.js';
export type { Session, SessionOptions, SessionState } from './session/session.js';
export type { ConfigureOptions } from './settings.js';
export type { Reconnecting, StreamOptions } from './stream.js';
export type { StartPosition, Subscription } from './subscription.js';
export type { PublishOptions, StartOptions, Topic, TopicMessage, TopicMessageOptions, TopicUpdate } from './topic.js';
export type { Comparison, Operations, Txn } from './txn.js';
export type { ValueInput } from './value.js';
export type { DiffOptions, RollbackOptions, VersionListOptions, VersionScope, Versions } from './versions.js';
export type { Gap, Update, Watch, WatchOptions } from './watch.js';
