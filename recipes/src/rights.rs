//! Defines the permissions that each recipe operation requires. The matches are deliberately exhaustive.
//!
//! A response reveals the state of its object, so a write requires `read` in addition to its own verb. The exceptions
//! are sending and publishing, whose responses contain no message.

use coracle_store::access::{Judge, Names, Need, Use, Verb};
use coracle_store::{Attach, Family, Key, Principal, Refusal as StoreRefusal, SessionId, View};

use crate::line::Line;
use crate::queue::barrier::{Act, Authority};
use crate::{
    Condition, Named, Operation, Refusal, barrier, counter, election, fence, group, latch, lock, names,
    queue, semaphore, service, topic, v2,
};

/// The resource type of subscriptions, which exists only in access rules. A subscription is named `SUBJECT/NAME`.
pub const SUBSCRIPTIONS: Family = Family(b'r');

type Verdict = Result<(), StoreRefusal>;

/// Returns the names that access rules use for an object. A topic pattern covers all topics with its literal prefix,
/// and an etcd v2 path is treated as a directory.
#[must_use]
pub fn object(family: Family, name: &str) -> Names {
    match family {
        topic::FAMILY if topic::is_pattern(name) => prefixed(family, topic::stem(name)),
        v2::FAMILY if name.len() < 2 => Names::all(family),
        v2::FAMILY => prefixed(family, &format!("{}/", name.strip_prefix('/').unwrap_or(name))),
        _ => Names::One(Key::new(family, name.as_bytes())),
    }
}

/// Returns the names of all objects that start with `prefix`.
#[must_use]
pub fn prefixed(family: Family, prefix: &str) -> Names {
    Names::Prefix(Key::new(family, prefix.as_bytes()))
}

#[must_use]
pub fn subscription(subject: &str, name: &str) -> Names {
    object(SUBSCRIPTIONS, &format!("{subject}/{name}"))
}

/// Returns the permission that a session needs to keep holding `key`.
pub(crate) fn holding(key: &Key) -> Need {
    let Some((name, _)) = names::split(key.name()) else { return Need::everything() };
    let verb = if key.family() == topic::FAMILY { Verb::Read } else { Verb::Write };
    verb.on(object(key.family(), &name))
}

/// If `key` is a position in a wait queue, returns the objects that it waits for.
pub(crate) fn awaited(view: View<'_>, key: &Key) -> Option<Vec<Names>> {
    let names = match key.family() {
        lock::FAMILY => Line::<lock::Mode>::awaited(view, key)?,
        semaphore::FAMILY => Line::<semaphore::Permits>::awaited(view, key)?,
        election::FAMILY => Line::<election::Candidacy>::awaited(view, key)?,
        queue::FAMILY => vec![queue::awaited(key)?.into()],
        barrier::FAMILY => vec![barrier::awaited(view, key)?.into()],
        _ => return None,
    };
    Some(names.iter().map(|name| object(key.family(), name)).collect())
}

/// Removes from a deadlock rejection the locks that the caller may not read. Other rejections are unchanged.
pub(crate) fn discreet(view: View<'_>, who: &Principal, refusal: StoreRefusal) -> StoreRefusal {
    let StoreRefusal::Program(bytes) = &refusal else { return refusal };
    let Ok(Refusal::Lock(lock::Refusal::WouldDeadlock(mut cycle))) = Refusal::decode(bytes) else {
        return refusal;
    };
    cycle.retain(|link| view.may(who, &Verb::Read.on(object(lock::FAMILY, &link.lock))));
    lock::Refusal::WouldDeadlock(cycle).into()
}

pub(crate) fn condition(judge: Judge<'_>, condition: &Condition) -> Verdict {
    let (family, name) = match condition {
        Condition::LockHeld(name, _) => (lock::FAMILY, name),
        Condition::PermitsHeld(name, _) => (semaphore::FAMILY, name),
        Condition::Leads(name, _) => (election::FAMILY, name),
        Condition::Counter(name, ..) => (counter::FAMILY, name),
        Condition::Stored(word, name) => (crate::family(word).ok_or(StoreRefusal::Malformed)?, name),
    };
    judge.need(Verb::Read.on(object(family, name)))
}

pub(crate) fn operation(judge: Judge<'_>, operation: &Operation) -> Verdict {
    let of = |family| Within { judge, family };
    match operation {
        Operation::Lock(it) => of(lock::FAMILY).lock(it),
        Operation::Semaphore(it) => of(semaphore::FAMILY).semaphore(it),
        Operation::Election(it) => of(election::FAMILY).election(it),
        Operation::Queue(it) => of(queue::FAMILY).queue(it),
        Operation::Topic(it) => of(topic::FAMILY).topic(it),
        Operation::Service(it) => of(service::FAMILY).service(it),
        Operation::Barrier(it) => of(barrier::FAMILY).barrier(it),
        Operation::Latch(it) => of(latch::FAMILY).latch(it),
        Operation::Counter(it) => of(counter::FAMILY).counter(it),
        Operation::Group(it) => of(group::FAMILY).group(it),
        Operation::Fence(it) => of(fence::FAMILY).fence(it),
        Operation::V2(it) => of(v2::FAMILY).may(Verb::Write, it.path.as_str()),
    }
}

/// Authorizes operations on the objects of one resource type.
#[derive(Clone, Copy)]
struct Within<'a> {
    judge: Judge<'a>,
    family: Family,
}

impl Within<'_> {
    fn may(self, verb: Verb, name: &str) -> Verdict {
        self.judge.shown(verb, object(self.family, name))
    }

    fn only(self, verb: Verb, name: &str) -> Verdict {
        self.judge.need(verb.on(object(self.family, name)))
    }

    fn purges(self, named: &Named) -> Verdict {
        self.judge.shown(Verb::Purge, prefixed(self.family, &named.prefix))
    }

    fn takes(self, name: &str, attach: &Attach) -> Verdict {
        self.may(Verb::Write, name)?;
        self.judge.attach(attach)
    }

    fn has(self, name: &str, session: impl Into<Option<SessionId>>) -> Verdict {
        self.may(Verb::Write, name)?;
        session.into().map_or(Ok(()), |id| self.judge.session(id, Use::Claim))
    }

    fn hands_over(self, name: &str, [from, to]: [SessionId; 2]) -> Verdict {
        self.has(name, from)?;
        self.judge.heir(to, object(self.family, name))
    }

    fn lock(self, operation: &lock::Operation) -> Verdict {
        use lock::Operation::{Acquire, AcquireMany, Break, Configure, Release, Transfer, Withdraw};
        match operation {
            Acquire(it) => self.takes(&it.lock, &it.attach),
            AcquireMany(it) => {
                it.locks.iter().try_for_each(|(name, _)| self.may(Verb::Write, name))?;
                self.judge.attach(&it.attach)
            }
            Release(it) | Withdraw(it) => self.has(&it.lock, it.session),
            Transfer(it, to) => self.hands_over(&it.lock, [it.session, *to]),
            Break(name, _) => self.may(Verb::Break, name),
            Configure(name, _) => self.may(Verb::Configure, name),
        }
    }

    fn semaphore(self, operation: &semaphore::Operation) -> Verdict {
        use semaphore::Operation::{Acquire, Break, Configure, Release, Transfer, Withdraw};
        match operation {
            Acquire(it) => self.takes(&it.semaphore, &it.attach),
            Release(it) | Withdraw(it) => self.has(&it.semaphore, it.session),
            Transfer(it, to) => self.hands_over(&it.semaphore, [it.session, *to]),
            Break(name, _) => self.may(Verb::Break, name),
            Configure(name, _) => self.may(Verb::Configure, name),
        }
    }

    fn election(self, operation: &election::Operation) -> Verdict {
        use election::Operation::{Campaign, Proclaim, Resign, Transfer, Withdraw};
        match operation {
            Campaign(it) => self.takes(&it.election, &it.attach),
            Proclaim(it, ..) | Resign(it, _) | Withdraw(it) => self.has(&it.election, it.session),
            Transfer(it, to) => self.hands_over(&it.election, [it.session, *to]),
        }
    }

    fn queue(self, operation: &queue::Operation) -> Verdict {
        use queue::Operation as It;
        match operation {
            // If an item with this ID exists, the send attaches it to this session, and it then ends with the session.
            It::Send(it) if it.attach != Attach::None && it.messages.iter().any(|it| it.item.is_some()) => {
                self.takes(&it.queue, &it.attach)
            }
            It::Send(it) => {
                self.only(Verb::Write, &it.queue)?;
                self.judge.attach(&it.attach)
            }
            It::Receive(it) => self.takes(&it.queue, &it.attach),
            It::Collect(name, _) | It::Leave(name, _) => self.may(Verb::Write, name),
            It::Ack(it) | It::Nack(it, _) | It::Renew(it, _) => self.may(Verb::Write, &it.queue),
            It::Remove(name, _) | It::Purge(name, ..) | It::Delete(name) => self.may(Verb::Purge, name),
            // Each dead letter's destination is authorized when the redrive reaches that message.
            It::Redrive(name, to, ..) => {
                self.only(Verb::Read, name)?;
                to.iter().try_for_each(|to| self.only(Verb::Write, to))?;
                self.may(Verb::Write, &queue::dead_letters(self.judge.view, name))
            }
            It::Configure(name, config) => {
                self.may(Verb::Configure, name)?;
                config.as_ref().map_or(Ok(()), |config| self.queue_config(name, config))
            }
            It::Pause(name, _) => self.may(Verb::Configure, name),
            It::Transfer(name, from, to) => self.hands_over(name, [*from, *to]),
            It::Control(it) => {
                self.may(if matches!(it.act, Act::Break(..)) { Verb::Break } else { Verb::Write }, &it.queue)
            }
        }
    }

    /// A queue's automatic actions are authorized with the permissions of the principal that configures it.
    fn queue_config(self, name: &str, config: &queue::Config) -> Verdict {
        config.dead_letter.iter().try_for_each(|dead| self.may(Verb::Write, dead))?;
        let Some(barrier) = &config.barrier else { return Ok(()) };
        barrier.finalizer.iter().try_for_each(|_| self.only(Verb::Write, name))?;
        match &barrier.guard {
            Some(Authority::Lock(name)) => self.judge.need(Verb::Read.on(object(lock::FAMILY, name))),
            Some(Authority::Election(name)) => self.judge.need(Verb::Read.on(object(election::FAMILY, name))),
            None => Ok(()),
        }
    }

    fn topic(self, operation: &topic::Operation) -> Verdict {
        use topic::Operation as It;
        match operation {
            It::Publish(it) if it.expect_last_seq.is_some() => self.may(Verb::Write, &it.topic),
            It::Publish(it) => self.only(Verb::Write, &it.topic),
            It::Configure(name, _) => self.may(Verb::Configure, name),
            It::Delete(name) => self.may(Verb::Purge, name),
            It::Subscribe(name, settings, _) => {
                // A client that subscribes at every start must not undo the configured settings.
                let is_other =
                    topic::subscription(self.judge.view, name).is_some_and(|it| it.settings != *settings);
                self.subscribed(Verb::Configure, name).or_else(|denied| {
                    if is_other { Err(denied) } else { self.subscribed(Verb::Write, name) }
                })?;
                match &settings.dead_letter {
                    Some(dead) => self.only(Verb::Write, dead),
                    // The default dead-letter topic is named after the subscription, and the caller chooses that name.
                    None if topic::is_pattern(&name.subject) => {
                        self.only(Verb::Write, &topic::dead_letter(name))
                    }
                    None => Ok(()),
                }
            }
            It::Receive(it) => {
                self.subscribed(Verb::Write, &it.from)?;
                self.judge.attach(&it.attach)
            }
            It::Settle(name, ..) | It::Ack(name, _) => self.subscribed(Verb::Write, name),
            It::Seek(name, _) => self.subscribed(Verb::Configure, name),
            It::Unsubscribe(name) => self.subscribed(Verb::Purge, name),
        }
    }

    fn subscribed(self, verb: Verb, name: &topic::Name) -> Verdict {
        self.only(Verb::Read, &name.subject)?;
        self.judge.need(verb.on(subscription(&name.subject, &name.name)))
    }

    fn service(self, operation: &service::Operation) -> Verdict {
        use service::Operation::{Configure, Deregister, Drain, Register, Renew, Report, Reset};
        match operation {
            Register(it) => self.takes(&it.named.service, &it.attach),
            Renew(it, _) | Deregister(it) | Drain(it, _) | Report(it, _) => {
                self.may(Verb::Write, &it.service)
            }
            Configure(name, _) | Reset(name) => self.may(Verb::Configure, name),
        }
    }

    fn barrier(self, operation: &barrier::Operation) -> Verdict {
        use barrier::Operation::{Create, Delete, DeleteNamed, Enter, Leave, Turn, Withdraw};
        match operation {
            Create(it) => self.may(Verb::Configure, &it.barrier),
            Enter(it) => self.takes(&it.barrier, &it.attach),
            Leave(it) | Withdraw(it) => self.has(&it.barrier, it.session),
            Turn(name, _) => self.may(Verb::Write, name),
            Delete(name) => self.may(Verb::Purge, name),
            DeleteNamed(named) => self.purges(named),
        }
    }

    fn latch(self, operation: &latch::Operation) -> Verdict {
        use latch::Operation::{CountDown, Create, Delete, DeleteNamed};
        match operation {
            Create(it) => self.may(Verb::Configure, &it.latch),
            CountDown(it) => self.may(Verb::Write, &it.latch),
            Delete(name) => self.may(Verb::Purge, name),
            DeleteNamed(named) => self.purges(named),
        }
    }

    fn counter(self, operation: &counter::Operation) -> Verdict {
        use counter::Operation::{Add, Delete, DeleteNamed, Set};
        match operation {
            Add(it) => self.may(Verb::Write, &it.counter),
            Set(it) => self.may(Verb::Write, &it.counter),
            Delete(name, _) => self.may(Verb::Purge, name),
            DeleteNamed(named) => self.purges(named),
        }
    }

    fn group(self, operation: &group::Operation) -> Verdict {
        match operation {
            group::Operation::Join(it) => self.takes(&it.group, &it.attach),
            group::Operation::Leave(it) => self.has(&it.group, it.session),
        }
    }

    fn fence(self, operation: &fence::Operation) -> Verdict {
        match operation {
            fence::Operation::Check(name, _) => self.may(Verb::Write, name),
            fence::Operation::Delete(name) => self.may(Verb::Purge, name),
            fence::Operation::DeleteNamed(named) => self.purges(named),
        }
    }
}
