//! Defines the permissions that each recipe operation requires. The matches are deliberately exhaustive.
//!
//! A response reveals the state of its object, so a write requires `read` in addition to its own verb. The exceptions
//! are sending and publishing, whose responses contain no message.

use coracle_store::auth::{Authorizer, NameSet, RequiredPermission, SessionAccess, Verb};
use coracle_store::{Attach, Key, Principal, Rejection as StoreRejection, ResourceType, SessionId, View};

use crate::queue::barrier::{ControlAction, ControlGuard};
use crate::shared::names;
use crate::wait_queue::WaitQueue;
use crate::{
    Condition, NamePrefix, Operation, Rejection, barrier, counter, election, etcd_v2, fence, group, latch,
    lock, losses, queue, rate, schedule, semaphore, service, topic,
};

/// The resource type of subscriptions, which exists only in access rules. A subscription is named `SUBJECT/NAME`.
pub const SUBSCRIPTIONS: ResourceType = ResourceType(b'r');

type AuthResult = Result<(), StoreRejection>;

/// Returns the names that access rules use for an object. A topic pattern covers all topics with its literal prefix,
/// and an etcd v2 path is treated as a directory.
#[must_use]
pub fn object(resource_type: ResourceType, name: &str) -> NameSet {
    match resource_type {
        topic::RESOURCE_TYPE if topic::is_pattern(name) => {
            with_prefix(resource_type, topic::literal_prefix(name))
        }
        etcd_v2::RESOURCE_TYPE if name.len() < 2 => NameSet::all(resource_type),
        etcd_v2::RESOURCE_TYPE => {
            with_prefix(resource_type, &format!("{}/", name.strip_prefix('/').unwrap_or(name)))
        }
        _ => NameSet::One(Key::new(resource_type, name.as_bytes())),
    }
}

/// Returns the names of all objects that start with `prefix`.
#[must_use]
pub fn with_prefix(resource_type: ResourceType, prefix: &str) -> NameSet {
    NameSet::Prefix(Key::new(resource_type, prefix.as_bytes()))
}

#[must_use]
pub fn subscription(subject: &str, name: &str) -> NameSet {
    object(SUBSCRIPTIONS, &format!("{subject}/{name}"))
}

/// Returns the permission that a session needs to keep holding `key`.
pub(crate) fn required_to_hold(key: &Key) -> RequiredPermission {
    let Some((name, _)) = names::split(key.name()) else { return RequiredPermission::admin() };
    let verb = if key.resource_type() == topic::RESOURCE_TYPE { Verb::Read } else { Verb::Write };
    verb.on(object(key.resource_type(), &name))
}

/// If `key` is a position in a wait queue, returns the objects that it waits for.
pub(crate) fn awaited_objects(view: View<'_>, key: &Key) -> Option<Vec<NameSet>> {
    let names = match key.resource_type() {
        lock::RESOURCE_TYPE => WaitQueue::<lock::Mode>::awaited_names(view, key)?,
        semaphore::RESOURCE_TYPE => WaitQueue::<semaphore::Permits>::awaited_names(view, key)?,
        election::RESOURCE_TYPE => WaitQueue::<election::Candidacy>::awaited_names(view, key)?,
        queue::RESOURCE_TYPE => vec![queue::awaited_name(key)?.into()],
        barrier::RESOURCE_TYPE => vec![barrier::awaited_name(view, key)?.into()],
        _ => return None,
    };
    Some(names.iter().map(|name| object(key.resource_type(), name)).collect())
}

/// Removes from a deadlock rejection the locks that the caller may not read. Other rejections are unchanged.
pub(crate) fn redact_rejection(
    view: View<'_>,
    principal: &Principal,
    rejection: StoreRejection,
) -> StoreRejection {
    let StoreRejection::Program(bytes) = &rejection else { return rejection };
    let Ok(Rejection::Lock(lock::Rejection::WouldDeadlock(mut cycle))) = Rejection::decode(bytes) else {
        return rejection;
    };
    cycle.retain(|link| view.is_allowed(principal, &Verb::Read.on(object(lock::RESOURCE_TYPE, &link.lock))));
    lock::Rejection::WouldDeadlock(cycle).into()
}

pub(crate) fn authorize_condition(authorizer: Authorizer<'_>, condition: &Condition) -> AuthResult {
    let (resource_type, name) = match condition {
        Condition::LockHeld(name, _) | Condition::LockTokensUpTo(name, _) => (lock::RESOURCE_TYPE, name),
        Condition::PermitsHeld(name, _) => (semaphore::RESOURCE_TYPE, name),
        Condition::IsLeader(name, _) => (election::RESOURCE_TYPE, name),
        Condition::Counter { name, .. } => (counter::RESOURCE_TYPE, name),
        // Only the server adds it, to an operation that is authorized for the same object.
        Condition::Unchanged(..) => return Ok(()),
        Condition::Exists { resource_type: word, name } => {
            (crate::resource_type_by_name(word).ok_or(StoreRejection::Malformed)?, name)
        }
    };
    authorizer.require(Verb::Read.on(object(resource_type, name)))
}

pub(crate) fn authorize_operation(authorizer: Authorizer<'_>, operation: &Operation) -> AuthResult {
    let of = |resource_type| TypeAuthorizer { authorizer, resource_type };
    match operation {
        Operation::Lock(it) => of(lock::RESOURCE_TYPE).lock(it),
        Operation::Semaphore(it) => of(semaphore::RESOURCE_TYPE).semaphore(it),
        Operation::Election(it) => of(election::RESOURCE_TYPE).election(it),
        Operation::Queue(it) => of(queue::RESOURCE_TYPE).queue(it),
        Operation::Topic(it) => of(topic::RESOURCE_TYPE).topic(it),
        Operation::Service(it) => of(service::RESOURCE_TYPE).service(it),
        Operation::Barrier(it) => of(barrier::RESOURCE_TYPE).barrier(it),
        Operation::Latch(it) => of(latch::RESOURCE_TYPE).latch(it),
        Operation::Counter(it) => of(counter::RESOURCE_TYPE).counter(it),
        Operation::Group(it) => of(group::RESOURCE_TYPE).group(it),
        Operation::Fence(it) => of(fence::RESOURCE_TYPE).fence(it),
        Operation::Rate(it) => of(rate::RESOURCE_TYPE).rate(it),
        Operation::Schedule(it) => of(schedule::RESOURCE_TYPE).schedule(it),
        Operation::V2(it) => of(etcd_v2::RESOURCE_TYPE).require_with_read(Verb::Write, it.path.as_str()),
        Operation::Dismiss(losses::Dismiss(scope)) => authorize_dismissal(authorizer, scope),
    }
}

/// A dismissal hides a problem from everyone, so it takes more than the permissions of a producer or consumer.
fn authorize_dismissal(authorizer: Authorizer<'_>, scope: &losses::Scope) -> AuthResult {
    use crate::losses::{Family, Object, Scope};

    let of = |family: Family| TypeAuthorizer { authorizer, resource_type: family.resource_type() };
    let (family, prefix) = match scope {
        Scope::One(Object::Subscription(name)) => {
            return of(Family::Topics).require_on_subscription(Verb::Configure, name);
        }
        Scope::One(it @ (Object::Queue(name) | Object::Service(name))) => {
            return of(it.family()).require_with_read(Verb::Configure, name);
        }
        Scope::UpTo(scope, _) => return authorize_dismissal(authorizer, scope),
        Scope::Prefix(family, prefix) => (*family, &**prefix),
        Scope::Overflow(family) => (*family, ""),
    };

    let configured = if family == Family::Topics { SUBSCRIPTIONS } else { family.resource_type() };
    authorizer.require(Verb::Read.on(with_prefix(family.resource_type(), prefix)))?;
    authorizer.require(Verb::Configure.on(with_prefix(configured, prefix)))
}

/// Authorizes operations on the objects of one resource type.
#[derive(Clone, Copy)]
struct TypeAuthorizer<'a> {
    authorizer: Authorizer<'a>,
    resource_type: ResourceType,
}

impl TypeAuthorizer<'_> {
    fn require_with_read(self, verb: Verb, name: &str) -> AuthResult {
        self.authorizer.require_with_read(verb, object(self.resource_type, name))
    }

    fn require(self, verb: Verb, name: &str) -> AuthResult {
        self.authorizer.require(verb.on(object(self.resource_type, name)))
    }

    fn require_purge(self, named: &NamePrefix) -> AuthResult {
        self.authorizer.require_with_read(Verb::Purge, with_prefix(self.resource_type, &named.prefix))
    }

    fn require_acquire(self, name: &str, attach: &Attach) -> AuthResult {
        self.require_with_read(Verb::Write, name)?;
        self.authorizer.check_attach(attach)
    }

    fn require_claim(self, name: &str, session: impl Into<Option<SessionId>>) -> AuthResult {
        self.require_with_read(Verb::Write, name)?;
        session.into().map_or(Ok(()), |id| self.authorizer.check_session_id(id, SessionAccess::Claim))
    }

    fn require_transfer(self, name: &str, [from, to]: [SessionId; 2]) -> AuthResult {
        self.require_claim(name, from)?;
        self.authorizer.check_recipient(to, object(self.resource_type, name))
    }

    fn lock(self, operation: &lock::Operation) -> AuthResult {
        use crate::lock::Operation::{Acquire, AcquireMany, Break, Configure, Release, Transfer, Withdraw};
        match operation {
            Acquire(it) => self.require_acquire(&it.lock, &it.attach),
            AcquireMany(it) => {
                it.locks.iter().try_for_each(|(name, _)| self.require_with_read(Verb::Write, name))?;
                self.authorizer.check_attach(&it.attach)
            }
            Release(it) | Withdraw(it) => self.require_claim(&it.lock, it.session),
            Transfer(it, to) => self.require_transfer(&it.lock, [it.session, *to]),
            Break { name, .. } => self.require_with_read(Verb::Break, name),
            Configure(name, _) => self.require_with_read(Verb::Configure, name),
        }
    }

    fn semaphore(self, operation: &semaphore::Operation) -> AuthResult {
        use crate::semaphore::Operation::{Acquire, Break, Configure, Release, Transfer, Withdraw};
        match operation {
            Acquire(it) => self.require_acquire(&it.semaphore, &it.attach),
            Release(it) | Withdraw(it) => self.require_claim(&it.semaphore, it.session),
            Transfer(it, to) => self.require_transfer(&it.semaphore, [it.session, *to]),
            Break { name, .. } => self.require_with_read(Verb::Break, name),
            Configure(name, _) => self.require_with_read(Verb::Configure, name),
        }
    }

    fn election(self, operation: &election::Operation) -> AuthResult {
        use crate::election::Operation::{Campaign, Proclaim, Resign, Transfer, Withdraw};
        match operation {
            Campaign(it) => self.require_acquire(&it.election, &it.attach),
            Proclaim { claim: it, .. } | Resign { candidate: it, .. } | Withdraw(it) => {
                self.require_claim(&it.election, it.session)
            }
            Transfer(it, to) => self.require_transfer(&it.election, [it.session, *to]),
        }
    }

    fn queue(self, operation: &queue::Operation) -> AuthResult {
        use crate::queue::Operation as It;

        match operation {
            // If an item with this ID exists, the send attaches it to this session, and it then ends with the session.
            It::Send(it) if it.attach != Attach::None && it.messages.iter().any(|it| it.item.is_some()) => {
                self.require_acquire(&it.queue, &it.attach)
            }
            // Removing a waiting message takes the permissions of a consumer, who could also receive it.
            It::Send(it) if it.replaces == Some(true) => self.require_acquire(&it.queue, &it.attach),
            It::Send(it) => {
                self.require(Verb::Write, &it.queue)?;
                self.authorizer.check_attach(&it.attach)
            }
            It::Receive(it) => self.require_acquire(&it.queue, &it.attach),
            It::Collect(name, _)
            | It::Leave(name, _)
            | It::Cancel(name, _)
            | It::ExpediteIds(name, _)
            | It::Expedite { queue: name, .. } => self.require_with_read(Verb::Write, name),
            It::Ack(it) | It::Nack(it, _) | It::Renew(it, _) => {
                self.require_with_read(Verb::Write, &it.queue)
            }
            It::Remove(name, _)
            | It::Purge { queue: name, .. }
            | It::PurgeIds { queue: name, .. }
            | It::Delete(name) => self.require_with_read(Verb::Purge, name),
            // Each dead letter's destination is authorized when the redrive reaches that message.
            It::Redrive { queue: name, to, .. } | It::RedriveIds { queue: name, to, .. } => {
                self.require(Verb::Read, name)?;
                to.iter().try_for_each(|to| self.require(Verb::Write, to))?;
                self.require_with_read(Verb::Write, &queue::dead_letter_source(self.authorizer.view, name))
            }
            It::Configure(name, config) => {
                self.require_with_read(Verb::Configure, name)?;
                config.as_ref().map_or(Ok(()), |config| self.queue_config(name, config))
            }
            It::ConfigureFlow { queue: name, config, .. } | It::Reconfigure(name, config, _) => {
                self.require_with_read(Verb::Configure, name)?;
                self.queue_config(name, config)
            }
            It::Pause { queue: name, .. } | It::ChangeFlow(name, _) => {
                self.require_with_read(Verb::Configure, name)
            }
            It::Transfer { queue: name, from, to } => self.require_transfer(name, [*from, *to]),
            It::Control(it) => self.require_with_read(
                if matches!(it.act, ControlAction::Break(..)) { Verb::Break } else { Verb::Write },
                &it.queue,
            ),
        }
    }

    /// A queue's automatic actions are authorized with the permissions of the principal that configures it.
    fn queue_config(self, name: &str, config: &queue::Config) -> AuthResult {
        // A change of other settings repeats these, and needs no permission to keep them.
        let view = self.authorizer.view;
        let kept = if view.level().changes_single_settings() {
            queue::config(view, name)
        } else {
            queue::Config::default()
        };

        let mut dead_letter = config.dead_letter.iter().filter(|_| config.dead_letter != kept.dead_letter);
        dead_letter.try_for_each(|dead| self.require_with_read(Verb::Write, dead))?;
        let Some(barrier) = config.barrier.as_ref().filter(|_| config.barrier != kept.barrier) else {
            return Ok(());
        };
        barrier.finalizer.iter().try_for_each(|_| self.require(Verb::Write, name))?;
        match &barrier.guard {
            Some(ControlGuard::Lock(name)) => {
                self.authorizer.require(Verb::Read.on(object(lock::RESOURCE_TYPE, name)))
            }
            Some(ControlGuard::Election(name)) => {
                self.authorizer.require(Verb::Read.on(object(election::RESOURCE_TYPE, name)))
            }
            None => Ok(()),
        }
    }

    fn topic(self, operation: &topic::Operation) -> AuthResult {
        use crate::topic::Operation as It;

        match operation {
            It::Publish(it) if it.expect_last_seq.is_some() => self.require_with_read(Verb::Write, &it.topic),
            It::Publish(it) => self.require(Verb::Write, &it.topic),
            It::Configure(name, _) => self.require_with_read(Verb::Configure, name),
            It::Delete(name) => self.require_with_read(Verb::Purge, name),
            It::Subscribe { name, settings, .. } => {
                self.subscription_settings(name, topic::SettingsChange::replacing(settings.clone()))
            }
            It::Declare { .. } if !self.authorizer.view.level().forwards_subscriptions() => {
                Err(StoreRejection::Malformed)
            }
            It::Declare { name, change, .. } => self.subscription_settings(name, change.clone()),
            It::Receive(it) => {
                self.require_on_subscription(Verb::Write, &it.from)?;
                self.authorizer.check_attach(&it.attach)
            }
            It::Settle { name, .. } | It::Ack(name, _) => self.require_on_subscription(Verb::Write, name),
            It::Seek(name, _) => {
                self.require_on_subscription(Verb::Configure, name)?;
                let stored = topic::subscription(self.authorizer.view, name);
                stored.and_then(|it| it.settings.forward_to).map_or(Ok(()), |queue| self.require_send(&queue))
            }
            It::Unsubscribe(name) => self.require_on_subscription(Verb::Purge, name),
        }
    }

    /// A subscription's automatic actions are authorized with the permissions of the principal that configures it.
    fn subscription_settings(
        self,
        name: &topic::SubscriptionName,
        change: topic::SettingsChange,
    ) -> AuthResult {
        let stored = topic::subscription(self.authorizer.view, name);
        let has_deliveries = stored.as_ref().is_some_and(|it| it.in_flight > 0);
        let stored = stored.map(|it| it.settings);
        let names_dead_letters =
            change.resets || change.resets_dead_letter.is_some() || change.dead_letter.is_some();
        let settings = change.apply_to(stored.clone().unwrap_or_default());

        // A client that subscribes at every start must not undo the configured settings.
        let is_other = stored.as_ref().is_some_and(|stored| *stored != settings);
        self.require_on_subscription(Verb::Configure, name).or_else(|denied| {
            if is_other { Err(denied) } else { self.require_on_subscription(Verb::Write, name) }
        })?;

        // Nor does it need the permissions for settings that it merely keeps.
        if stored.is_some() && !is_other && (settings.forward_to.is_some() || !names_dead_letters) {
            return Ok(());
        }
        settings.forward_to.iter().try_for_each(|queue| self.require_send(queue))?;

        let is_chosen = |dead: &str| {
            self.authorizer.view.level().merges_forwarding()
                && dead != topic::dead_letter(name)
                && stored.as_ref().is_none_or(|stored| stored.dead_letter != settings.dead_letter)
        };
        match &settings.dead_letter {
            Some(dead) if is_chosen(dead) => self.require(Verb::Write, dead),
            _ if settings.forward_to.is_some() && !has_deliveries => Ok(()),
            Some(dead) => self.require(Verb::Write, dead),
            // The default dead-letter topic is named after the subscription, and the caller chooses that name.
            None if topic::is_pattern(&name.subject) => self.require(Verb::Write, &topic::dead_letter(name)),
            None => Ok(()),
        }
    }

    fn require_send(self, queue: &str) -> AuthResult {
        self.authorizer.require(Verb::Write.on(object(queue::RESOURCE_TYPE, queue)))
    }

    fn require_on_subscription(self, verb: Verb, name: &topic::SubscriptionName) -> AuthResult {
        self.require(Verb::Read, &name.subject)?;
        self.authorizer.require(verb.on(subscription(&name.subject, &name.name)))
    }

    fn service(self, operation: &service::Operation) -> AuthResult {
        use crate::service::Operation::{
            Configure, Deregister, DeregisterFailed, Drain, Override, Register, Renew, Report, Reset,
        };
        match operation {
            Register(it) => self.require_acquire(&it.named.service, &it.attach),
            Renew(it, _)
            | Deregister(it)
            | DeregisterFailed(it)
            | Drain(it, _)
            | Override(it, _)
            | Report { instance: it, .. } => self.require_with_read(Verb::Write, &it.service),
            Configure(name, _) | Reset(name) => self.require_with_read(Verb::Configure, name),
        }
    }

    fn barrier(self, operation: &barrier::Operation) -> AuthResult {
        use crate::barrier::Operation::{Create, Delete, DeleteByPrefix, Enter, Leave, SetGate, Withdraw};
        match operation {
            Create(it) => self.require_with_read(Verb::Configure, &it.barrier),
            Enter(it) => self.require_acquire(&it.barrier, &it.attach),
            Leave(it) | Withdraw(it) => self.require_claim(&it.barrier, it.session),
            SetGate { name, .. } => self.require_with_read(Verb::Write, name),
            Delete(name) => self.require_with_read(Verb::Purge, name),
            DeleteByPrefix(named) => self.require_purge(named),
        }
    }

    fn latch(self, operation: &latch::Operation) -> AuthResult {
        use crate::latch::Operation::{CountDown, Create, Delete, DeleteByPrefix};
        match operation {
            Create(it) => self.require_with_read(Verb::Configure, &it.latch),
            CountDown(it) => self.require_with_read(Verb::Write, &it.latch),
            Delete(name) => self.require_with_read(Verb::Purge, name),
            DeleteByPrefix(named) => self.require_purge(named),
        }
    }

    fn counter(self, operation: &counter::Operation) -> AuthResult {
        use crate::counter::Operation::{Add, Delete, DeleteByPrefix, Set};
        match operation {
            Add(it) => self.require_with_read(Verb::Write, &it.counter),
            Set(it) => self.require_with_read(Verb::Write, &it.counter),
            Delete(name, _) => self.require_with_read(Verb::Purge, name),
            DeleteByPrefix(named) => self.require_purge(named),
        }
    }

    fn group(self, operation: &group::Operation) -> AuthResult {
        match operation {
            group::Operation::Join(it) => self.require_acquire(&it.group, &it.attach),
            group::Operation::Leave(it) => self.require_claim(&it.group, it.session),
        }
    }

    fn rate(self, operation: &rate::Operation) -> AuthResult {
        match operation {
            rate::Operation::Take(it) => self.require_with_read(Verb::Write, &it.name),
            rate::Operation::Reset(name) => self.require_with_read(Verb::Purge, name),
        }
    }

    /// A schedule's messages are authorized with the roles of the principal that configures it.
    fn schedule(self, operation: &schedule::Operation) -> AuthResult {
        use crate::schedule::Operation::{Delete, DeleteByPrefix, Pause, Put, Resume, Rewind, Step, Trigger};
        match operation {
            Put { name, definition, .. } => {
                self.require_with_read(Verb::Configure, name)?;
                self.authorizer.require(Verb::Write.on(definition.target.names()))
            }
            Pause(name) | Resume { name, .. } => self.require_with_read(Verb::Configure, name),
            Trigger { name, .. } => self.require_with_read(Verb::Write, name),
            Step(_) | Rewind { .. } => self.authorizer.require(RequiredPermission::admin()),
            Delete(name) => self.require_with_read(Verb::Purge, name),
            DeleteByPrefix(named) => self.require_purge(named),
        }
    }

    fn fence(self, operation: &fence::Operation) -> AuthResult {
        match operation {
            fence::Operation::Check(name, _) => self.require_with_read(Verb::Write, name),
            fence::Operation::Delete(name) => self.require_with_read(Verb::Purge, name),
            fence::Operation::DeleteByPrefix(named) => self.require_purge(named),
        }
    }
}
