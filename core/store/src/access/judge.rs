//! Decides which permissions each part of a command needs, and who may use a session.
//!
//! Every part of a command is checked, including a transaction branch that will not run. The check depends on the
//! names in the command and not on what is stored, so a denial reveals nothing about the state. Another principal's
//! session appears to have expired.

use super::{Change, Denial, Names, Need, Rights, Verb};
use crate::command::{Action, Attach, Condition, Operation, Precondition, Principal};
use crate::etcd::{self, Ask, FIRST, Keys, Step};
use crate::ids::{Family, Key, SessionId};
use crate::level::Level;
use crate::program::Program;
use crate::reply::Refusal;
use crate::session::Session;
use crate::store::Store;
use crate::txn::View;

type Verdict = Result<(), Refusal>;

/// What a caller wants to do with a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Use {
    /// Inspect the session and everything that it holds.
    Look,
    /// Acquire or release something with the session.
    Claim,
    /// Keep the session alive, and with it everything that it holds.
    Renew,
    Close,
}

/// Checks one principal's rights against a view of the state.
#[derive(Clone, Copy)]
pub struct Judge<'a> {
    pub view: View<'a>,
    program: &'a dyn Program,
    who: &'a Principal,
    rights: &'a Rights,
}

impl Store {
    #[must_use]
    pub fn judge<'a>(&'a self, who: &'a Principal, rights: &'a Rights) -> Judge<'a> {
        Judge { view: self.view(), program: &*self.program, who, rights }
    }
}

impl<'a> Judge<'a> {
    #[must_use]
    pub fn new(view: View<'a>, program: &'a dyn Program, who: &'a Principal, rights: &'a Rights) -> Self {
        Self { view, program, who, rights }
    }
}

#[allow(clippy::missing_errors_doc, reason = "each method returns the rejection for what is not allowed")]
impl Judge<'_> {
    pub fn need(self, need: Need) -> Verdict {
        if self.rights.allow(&need) { Ok(()) } else { Err(Denial::Lacks(need).into()) }
    }

    /// Requires both `verb` and `read`, for an operation whose response reveals what it changes.
    pub fn shown(self, verb: Verb, names: Names) -> Verdict {
        self.need(verb.on(names.clone()))?;
        self.need(Verb::Read.on(names))
    }

    /// Checks access to a session by ID. An unknown session passes, and the operation that names it handles that case.
    pub fn session(self, id: SessionId, how: Use) -> Verdict {
        self.view.session(id).map_or(Ok(()), |session| self.uses(&session, how))
    }

    /// A session can be used by its owner, and by principals that have a rule for it. A session from before
    /// authentication was enabled has no owner until it is [adopted](Self::adopts). Any principal that may have all
    /// that it holds can use it. While it holds nothing, only its ID protects it, so it cannot be listed, read or
    /// closed without a rule.
    pub fn uses(self, session: &Session, how: Use) -> Verdict {
        let is_own = session.owner == *self.who;
        if self.rights.is_admin() || (is_own && how != Use::Renew) {
            return Ok(());
        }
        if is_own {
            return self.holds(session.id, false);
        }
        let verb = match how {
            Use::Look => Verb::Read,
            Use::Claim | Use::Renew => Verb::Write,
            Use::Close => Verb::Break,
        };
        let has_rule = self.has_rule(verb, session);
        let is_hidden = || {
            matches!(how, Use::Look | Use::Close)
                && self.view.level() >= Level::SEVEN
                && self.view.attached(session.id).next().is_none()
        };
        let is_shared = !session.owner.is_known() && !is_hidden();
        let may = (has_rule && how == Use::Close)
            || ((has_rule || is_shared) && self.holds(session.id, how == Use::Look).is_ok());
        if may { Ok(()) } else { Err(Refusal::SessionExpired(session.id)) }
    }

    /// Whether a logged renewal makes this principal the session's owner. One that may use the session by a rule, such
    /// as an administrator, renews it for another client and does not take it over.
    #[must_use]
    pub fn adopts(self, session: &Session) -> bool {
        !session.owner.is_known() && self.view.level() >= Level::SEVEN && !self.has_rule(Verb::Write, session)
    }

    fn has_rule(self, verb: Verb, session: &Session) -> bool {
        self.rights.allow(&verb.on(Names::One(Key::new(Family::SESSION, session.owner.0.as_bytes()))))
    }

    /// Checks that the principal may hold everything attached to a session, or only read it if `read_only` is set.
    pub fn holds(self, id: SessionId, only_looks: bool) -> Verdict {
        let need = |need: Need| self.need(if only_looks { Verb::Read.on(need.names) } else { need });
        // A lease can have any number of keys, and one rule usually covers them all, so try the whole range first.
        let mut keys = self.view.attached_under(id, &[Family::KV.0]);
        let all =
            keys.next().zip(keys.next_back()).map(|(first, last)| (first.clone(), last.within(&[&[0]])));
        if all.is_none_or(|(first, end)| need(Verb::Write.on(Names::Range(first, Some(end)))).is_err()) {
            let mut keys = self.view.attached_under(id, &[Family::KV.0]);
            keys.try_for_each(|key| need(Verb::Write.on(Names::One(key.clone()))))?;
        }
        let claims = self.view.attached(id).take_while(|key| key.family() < Family::KV);
        let behind = self.view.attached(id).rev().take_while(|key| key.family() > Family::KV);
        claims.chain(behind).map(|key| self.program.holding(key)).try_for_each(need)
    }

    pub fn attach(self, attach: &Attach) -> Verdict {
        match attach {
            Attach::Session(id) => self.session(*id, Use::Claim),
            Attach::None | Attach::Keep | Attach::Private(_) => Ok(()),
        }
    }

    /// Checks that the owner of a session that receives a transfer is allowed to hold `names`.
    pub fn heir(self, id: SessionId, names: Names) -> Verdict {
        let Some(session) = self.view.session(id).filter(|it| it.owner.is_known()) else { return Ok(()) };
        let may = self.view.may(&session.owner, &Verb::Write.on(names));
        if may { Ok(()) } else { Err(Refusal::SessionExpired(id)) }
    }

    /// Authorizes a command. Conditions on sessions that the principal may not see are rewritten to be false.
    pub fn command(self, guards: &mut [Condition], action: &mut Action) -> Verdict {
        self.conditions(guards)?;
        match action {
            Action::One(operation) => self.operation(operation),
            Action::Transaction(transaction) => {
                self.conditions(&mut transaction.conditions)?;
                transaction.then.iter().chain(&transaction.otherwise).try_for_each(|it| self.operation(it))
            }
            Action::Claim(claiming) => {
                let mut sessions = claiming.stakes.iter().filter_map(crate::Stake::of_session);
                claiming.operation.iter().try_for_each(|it| self.operation(it))?;
                sessions.try_for_each(|id| self.session(id, Use::Claim))
            }
            Action::Etcd(Ask::Transact(transaction)) => self.etcd(transaction),
            Action::Etcd(Ask::Revoke(id)) => self.session(*id, Use::Close),
            Action::Noop | Action::Etcd(Ask::Grant(..) | Ask::Leap(FIRST)) => Ok(()),
            Action::Access(changes) if changes.iter().all(Change::is_own) => Ok(()),
            Action::Compact(_) | Action::Configure(_) | Action::Etcd(Ask::Compact(_)) => {
                self.need(Verb::Configure.on(Names::all(Family::CLUSTER)))
            }
            Action::Etcd(Ask::Leap(_))
            | Action::Access(_)
            | Action::Expire(_)
            | Action::Doubt(..)
            | Action::Advance
            | Action::Raise(_)
            | Action::SetIncarnation(_)
            | Action::BeginEpoch(_)
            | Action::TakeBack(_)
            | Action::Proven(..) => self.need(Need::everything()),
        }
    }

    fn conditions(self, conditions: &mut [Condition]) -> Verdict {
        conditions.iter_mut().try_for_each(|condition| match condition {
            Condition::Exists(key, _)
            | Condition::ModRevision(key, ..)
            | Condition::CreateRevision(key, ..)
            | Condition::Version(key, ..)
            | Condition::Value(key, ..) => self.need(Verb::Read.on(Names::One(key.clone()))),
            Condition::Alive(id) => {
                if self.session(*id, Use::Look).is_err() {
                    *id = SessionId(0);
                }
                Ok(())
            }
            Condition::Program(encoded) => self.program.judge_condition(self, encoded),
        })
    }

    fn write(self, key: &Key, shows: bool) -> Verdict {
        let names = Names::One(key.clone());
        if shows { self.shown(Verb::Write, names) } else { self.need(Verb::Write.on(names)) }
    }

    fn operation(self, operation: &Operation) -> Verdict {
        match operation {
            Operation::Put(put) => {
                let shows = put.return_previous || put.precondition != Precondition::None;
                self.write(&put.key, shows || put.attach == Attach::Keep)?;
                self.attach(&put.attach)
            }
            Operation::Append(append) => {
                self.need(Verb::Write.on(Names::Prefix(append.directory.within(&[b"/"]))))?;
                self.attach(&append.attach)
            }
            Operation::Delete(it) => {
                self.write(&it.key, it.return_previous || it.precondition != Precondition::None)
            }
            Operation::DeleteRange(it) => {
                self.shown(Verb::Write, Names::Range(it.start.clone(), it.end.clone()))
            }
            Operation::Get(key) => self.need(Verb::Read.on(Names::One(key.clone()))),
            Operation::OpenSession(_) => Ok(()),
            Operation::UpdateSession(update) => self.session(update.id, Use::Renew),
            Operation::CloseSession(id) => self.session(*id, Use::Close),
            Operation::Program(encoded) => self.program.judge(self, encoded),
            Operation::Etcd(transaction) => self.etcd(transaction),
        }
    }

    /// Authorizes an etcd transaction. Also used for read-only transactions, which never enter the log.
    pub fn etcd(self, transaction: &etcd::Transaction) -> Verdict {
        transaction.compares.iter().try_for_each(|it| self.need(Verb::Read.on(it.keys.names())))?;
        transaction.then.iter().chain(&transaction.otherwise).try_for_each(|step| match step {
            Step::Range(query) => self.need(Verb::Read.on(query.keys.names())),
            Step::Put(put) => {
                self.write(&put.key, put.answers_previous)?;
                put.lease.map_or(Ok(()), |id| self.session(id, Use::Claim))
            }
            Step::Delete(Keys::One(key), answers) => self.write(key, *answers),
            Step::Delete(keys, _) => self.shown(Verb::Write, keys.names()),
            Step::Nested(nested) => self.etcd(nested),
        })
    }
}

impl Keys {
    /// Converts the range to the form that rules are checked against.
    #[must_use]
    pub fn names(&self) -> Names {
        match self {
            Self::One(key) => Names::One(key.clone()),
            Self::Range(start, end) => Names::Range(start.clone(), end.clone()),
        }
    }
}

impl From<Denial> for Refusal {
    fn from(denial: Denial) -> Self {
        Self::Denied(Box::new(denial))
    }
}
