//! Decides which permissions each part of a command needs, and who may use a session.
//!
//! Every part of a command is checked, including a transaction branch that will not run. The check depends on the
//! names in the command and not on what is stored, so a denial reveals nothing about the state. Another principal's
//! session appears to have expired.

use super::{AuthChange, Denial, NameSet, RequiredPermission, Rights, Verb};
use crate::command::reply::Rejection;
use crate::command::{Action, Attach, Condition, Operation, Precondition, Principal};
use crate::etcd::{self, EtcdCommand, EtcdKeyRange, EtcdOp, FIRST_REVISION};
use crate::ids::{Key, ResourceType, SessionId};
use crate::program::Program;
use crate::session::Session;
use crate::store::Store;
use crate::versions::VersionCommand;
use crate::view::View;

type AuthzResult = Result<(), Rejection>;

/// What a caller wants to do with a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionAccess {
    /// Inspect the session and everything that it holds.
    Read,
    /// Acquire or release something with the session.
    Claim,
    /// Keep the session alive, and with it everything that it holds.
    Renew,
    Close,
}

/// Checks one principal's rights against a view of the state.
#[derive(Clone, Copy)]
pub struct Authorizer<'a> {
    pub view: View<'a>,
    program: &'a dyn Program,
    principal: &'a Principal,
    rights: &'a Rights,
}

impl Store {
    #[must_use]
    pub fn authorizer<'a>(&'a self, principal: &'a Principal, rights: &'a Rights) -> Authorizer<'a> {
        Authorizer { view: self.view(), program: &*self.program, principal, rights }
    }
}

impl<'a> Authorizer<'a> {
    #[must_use]
    pub fn new(
        view: View<'a>,
        program: &'a dyn Program,
        principal: &'a Principal,
        rights: &'a Rights,
    ) -> Self {
        Self { view, program, principal, rights }
    }
}

#[allow(clippy::missing_errors_doc, reason = "each method returns the rejection for what is not allowed")]
impl Authorizer<'_> {
    pub fn require(self, permission: RequiredPermission) -> AuthzResult {
        if self.rights.allows(&permission) {
            Ok(())
        } else {
            Err(Denial::MissingPermission(permission).into())
        }
    }

    /// Requires both `verb` and `read`, for an operation whose response reveals what it changes.
    pub fn require_with_read(self, verb: Verb, names: NameSet) -> AuthzResult {
        self.require(verb.on(names.clone()))?;
        self.require(Verb::Read.on(names))
    }

    /// Checks access to a session by ID. An unknown session passes, and the operation that names it handles that case.
    pub fn check_session_id(self, id: SessionId, access: SessionAccess) -> AuthzResult {
        self.view.session(id).map_or(Ok(()), |session| self.check_session(&session, access))
    }

    /// A session can be used by its owner, and by principals that have a rule for it. A session from before
    /// authentication was enabled has no owner until it is [adopted](Self::adopts). Any principal that may have all
    /// that it holds can use it. While it holds nothing, only its ID protects it, so it cannot be listed, read or
    /// closed without a rule.
    pub fn check_session(self, session: &Session, access: SessionAccess) -> AuthzResult {
        let is_own = session.owner == *self.principal;
        if self.rights.is_admin() || (is_own && access != SessionAccess::Renew) {
            return Ok(());
        }
        if is_own {
            return self.check_attached(session.id, false);
        }

        let verb = match access {
            SessionAccess::Read => Verb::Read,
            SessionAccess::Claim | SessionAccess::Renew => Verb::Write,
            SessionAccess::Close => Verb::Break,
        };
        let has_rule = self.has_rule(verb, session);

        let is_hidden = || {
            matches!(access, SessionAccess::Read | SessionAccess::Close)
                && self.view.level().hides_empty_sessions()
                && self.view.attached(session.id).next().is_none()
        };
        let is_shared = !session.owner.is_authenticated() && !is_hidden();

        let may = (has_rule && access == SessionAccess::Close)
            || ((has_rule || is_shared)
                && self.check_attached(session.id, access == SessionAccess::Read).is_ok());
        if may { Ok(()) } else { Err(Rejection::SessionExpired(session.id)) }
    }

    /// Whether a logged renewal makes this principal the session's owner. One that may use the session by a rule, such
    /// as an administrator, renews it for another client and does not take it over.
    #[must_use]
    pub fn adopts(self, session: &Session) -> bool {
        !session.owner.is_authenticated()
            && self.view.level().adopts_sessions()
            && !self.has_rule(Verb::Write, session)
    }

    fn has_rule(self, verb: Verb, session: &Session) -> bool {
        self.rights
            .allows(&verb.on(NameSet::One(Key::new(ResourceType::SESSION, session.owner.0.as_bytes()))))
    }

    /// Checks that the principal may hold everything attached to a session, or only read it if `read_only` is set.
    pub fn check_attached(self, id: SessionId, read_only: bool) -> AuthzResult {
        let permission = |permission: RequiredPermission| {
            self.require(if read_only { Verb::Read.on(permission.names) } else { permission })
        };
        // A lease can have any number of keys, and one rule usually covers them all, so try the whole range first.
        let mut keys = self.view.attached_under(id, &[ResourceType::KV.0]);
        let all =
            keys.next().zip(keys.next_back()).map(|(first, last)| (first.clone(), last.extended(&[&[0]])));
        if all
            .is_none_or(|(first, end)| permission(Verb::Write.on(NameSet::Range(first, Some(end)))).is_err())
        {
            let mut keys = self.view.attached_under(id, &[ResourceType::KV.0]);
            keys.try_for_each(|key| permission(Verb::Write.on(NameSet::One(key.clone()))))?;
        }
        let claims = self.view.attached(id).take_while(|key| key.resource_type() < ResourceType::KV);
        let behind = self.view.attached(id).rev().take_while(|key| key.resource_type() > ResourceType::KV);
        claims.chain(behind).map(|key| self.program.permission_to_hold(key)).try_for_each(permission)
    }

    pub fn check_attach(self, attach: &Attach) -> AuthzResult {
        match attach {
            Attach::Session(id) => self.check_session_id(*id, SessionAccess::Claim),
            Attach::None | Attach::Keep | Attach::Private(_) => Ok(()),
        }
    }

    /// Checks that the owner of a session that receives a transfer is allowed to hold `names`.
    pub fn check_recipient(self, id: SessionId, names: NameSet) -> AuthzResult {
        let Some(session) = self.view.session(id).filter(|it| it.owner.is_authenticated()) else {
            return Ok(());
        };
        let may = self.view.is_allowed(&session.owner, &Verb::Write.on(names));
        if may { Ok(()) } else { Err(Rejection::SessionExpired(id)) }
    }

    /// Authorizes a command. Conditions on sessions that the principal may not see are rewritten to be false.
    pub fn check_command(self, guards: &mut [Condition], action: &mut Action) -> AuthzResult {
        self.check_conditions(guards)?;

        match action {
            Action::One(operation) => self.check_operation(operation),
            Action::Transaction(transaction) => {
                self.check_conditions(&mut transaction.conditions)?;
                transaction
                    .then
                    .iter()
                    .chain(&transaction.otherwise)
                    .try_for_each(|it| self.check_operation(it))
            }
            Action::Combined(calls) => {
                calls.iter().try_for_each(|call| self.program.authorize(self, &call.operation))
            }
            Action::Claim(claim_command) => {
                let mut sessions =
                    claim_command.resources.iter().filter_map(crate::ClaimedResource::session_id);
                claim_command.operation.iter().try_for_each(|it| self.check_operation(it))?;
                sessions.try_for_each(|id| self.check_session_id(id, SessionAccess::Claim))
            }
            Action::Etcd(EtcdCommand::Transact(transaction)) => self.check_etcd_txn(transaction),
            Action::Etcd(EtcdCommand::Revoke(id)) => self.check_session_id(*id, SessionAccess::Close),
            Action::Versions(command) => self.check_version_command(command),
            Action::Noop
            | Action::Etcd(EtcdCommand::Grant(..) | EtcdCommand::BumpRevision(FIRST_REVISION)) => Ok(()),
            Action::Auth(changes) if changes.iter().all(AuthChange::is_self_service) => Ok(()),
            Action::Compact(_) | Action::Configure(_) | Action::Etcd(EtcdCommand::Compact(_)) => {
                self.require(Verb::Configure.on(NameSet::all(ResourceType::CLUSTER)))
            }
            Action::Etcd(EtcdCommand::BumpRevision(_))
            | Action::Auth(_)
            | Action::Expire(_)
            | Action::MarkSuspect(..)
            | Action::Advance
            | Action::RaiseLevel(_)
            | Action::SetIncarnation(_)
            | Action::CorrectClocks(_)
            | Action::CountDown(_)
            | Action::BeginEpoch(_)
            | Action::Cleanup(_)
            | Action::WithComment(..)
            | Action::WithCredential(..) => self.require(RequiredPermission::admin()),
        }
    }

    fn check_version_command(self, command: &VersionCommand) -> AuthzResult {
        match command {
            VersionCommand::SetPolicy { prefix, .. } | VersionCommand::DeletePolicy(prefix) => {
                self.require_with_read(Verb::Configure, NameSet::Prefix(prefix.clone()))
            }
            VersionCommand::Purge { scope, .. } => self.require_with_read(Verb::Purge, scope.names()),
            VersionCommand::Rollback { scope, .. } => self.require_with_read(Verb::Write, scope.names()),
        }
    }

    fn check_conditions(self, conditions: &mut [Condition]) -> AuthzResult {
        conditions.iter_mut().try_for_each(|condition| match condition {
            Condition::Exists { key, .. }
            | Condition::ModRevision { key, .. }
            | Condition::CreateRevision { key, .. }
            | Condition::Version { key, .. }
            | Condition::Value { key, .. } => self.require(Verb::Read.on(NameSet::One(key.clone()))),
            Condition::Alive(id) => {
                if self.check_session_id(*id, SessionAccess::Read).is_err() {
                    *id = SessionId(0);
                }
                Ok(())
            }
            Condition::Program(encoded) => self.program.authorize_condition(self, encoded),
        })
    }

    fn check_write(self, key: &Key, reveals: bool) -> AuthzResult {
        let names = NameSet::One(key.clone());
        if reveals { self.require_with_read(Verb::Write, names) } else { self.require(Verb::Write.on(names)) }
    }

    fn check_operation(self, operation: &Operation) -> AuthzResult {
        match operation {
            Operation::Put(put) => {
                let reveals = put.return_previous || put.precondition != Precondition::None;
                let keeps = put.attach == Attach::Keep || put.keeps_value == Some(true);
                self.check_write(&put.key, reveals || keeps)?;
                self.check_attach(&put.attach)
            }
            Operation::Append(append) => {
                self.require(Verb::Write.on(NameSet::Prefix(append.directory.extended(&[b"/"]))))?;
                self.check_attach(&append.attach)
            }
            Operation::Delete(it) => {
                self.check_write(&it.key, it.return_previous || it.precondition != Precondition::None)
            }
            Operation::DeleteRange(it) => {
                self.require_with_read(Verb::Write, NameSet::Range(it.start.clone(), it.end.clone()))
            }
            Operation::Get(key) => self.require(Verb::Read.on(NameSet::One(key.clone()))),
            Operation::OpenSession(_) => Ok(()),
            Operation::UpdateSession(update) => self.check_session_id(update.id, SessionAccess::Renew),
            Operation::CloseSession(id) => self.check_session_id(*id, SessionAccess::Close),
            Operation::Program(encoded) => self.program.authorize(self, encoded),
            Operation::Etcd(transaction) => self.check_etcd_txn(transaction),
        }
    }

    /// Authorizes an etcd transaction. Also used for read-only transactions, which never enter the log.
    pub fn check_etcd_txn(self, transaction: &etcd::EtcdTxn) -> AuthzResult {
        transaction.compares.iter().try_for_each(|it| self.require(Verb::Read.on(it.keys.names())))?;
        transaction.then.iter().chain(&transaction.otherwise).try_for_each(|step| match step {
            EtcdOp::Range(query) => self.require(Verb::Read.on(query.keys.names())),
            EtcdOp::Put(put) => {
                self.check_write(&put.key, put.return_previous)?;
                put.lease.map_or(Ok(()), |id| self.check_session_id(id, SessionAccess::Claim))
            }
            EtcdOp::Delete { keys: EtcdKeyRange::One(key), returns_previous } => {
                self.check_write(key, *returns_previous)
            }
            EtcdOp::Delete { keys, .. } => self.require_with_read(Verb::Write, keys.names()),
            EtcdOp::Nested(nested) => self.check_etcd_txn(nested),
        })
    }
}

impl EtcdKeyRange {
    /// Converts the range to the form that rules are checked against.
    #[must_use]
    pub fn names(&self) -> NameSet {
        match self {
            Self::One(key) => NameSet::One(key.clone()),
            Self::Range(start, end) => NameSet::Range(start.clone(), end.clone()),
        }
    }
}

impl From<Denial> for Rejection {
    fn from(denial: Denial) -> Self {
        Self::Denied(Box::new(denial))
    }
}
