//! Generates log entries for the commands that the first recording lacks: claims, etcd v3 and v2, and access control.
//!
//! They are mixed into recorded recipe operations, which are reissued by users with different permissions. The output
//! is stored in `tests/levels`, so changing this module affects only levels that are recorded later. Add the commands
//! of a new level here before that level is recorded.

mod level_11;
mod level_12;
mod level_13;
mod level_7;
mod level_8;
mod level_9;

use coracle_recipes::{Recipes, etcd_v2};
use coracle_store::auth::{
    AccessToken, AuthChange, AuthKeyKind, CredentialId, NameSet, PasswordHash, Role, RoleLimits, Rule, User,
    Verb,
};
use coracle_store::command::{Comparison, Delete, OpenSession, Precondition, Put};
use coracle_store::etcd::{self, EtcdCommand, EtcdCompareTarget, EtcdKeyRange};
use coracle_store::{
    Action, Attach, ClaimCommand, ClaimId, ClaimStep, ClaimedResource, Command, ContentType, FeatureLevel,
    IdempotencyKey, Key, Millis, Operation, Principal, Reply, Requester, ResourceType, Revision, SessionId,
    Store, Timestamp, Trace, Value,
};

/// The queue, topic and schedule that runs use from level 8.
pub const NAME: &str = "eight";
const USERS: [&str; 3] = ["ann", "bob", "cat"];
const ROLES: [&str; 3] = ["wide", "first", "second"];

/// One run: a store, and the entries that have been applied to it.
pub struct Generator {
    random: u64,
    store: Store,
    entries: Vec<(Timestamp, Vec<u8>)>,
    is_traced: bool,
}

impl Generator {
    fn new(seed: u64) -> Self {
        let store = Store::new(Box::new(Recipes), FeatureLevel::NEWEST);
        Self { random: seed, store, entries: Vec::new(), is_traced: false }
    }

    /// Returns encoded entries: `recorded` by random principals, with generated commands in between.
    pub fn run(seed: u64, recorded: Vec<(Timestamp, Command)>) -> Vec<(Timestamp, Vec<u8>)> {
        let mut this = Self::new(seed);
        let policy = this.initial_policy();
        this.apply(Timestamp(0), &command(Principal::cluster(), Action::Auth(policy)));
        for (time, mut original) in recorded {
            this.add_level_8_fields(&mut original);
            this.issue_with_level_7(time, original);
            let action = match this.below(10) {
                0 | 1 => Action::Auth(vec![this.access_change()]),
                2..=4 => Action::Etcd(this.etcd()),
                5 | 6 => Action::One(this.v2()),
                7 => Action::Claim(Box::new(this.claim())),
                8 => Action::One(Operation::OpenSession(OpenSession::new(this.session(), Millis(5_000)))),
                _ => Action::One(this.put()),
            };
            // Remembered replies are part of the state, so this also records what the command returns.
            let key = this.below(200).to_string().into();
            let idempotency = this.chance(30).then_some(IdempotencyKey { key, fingerprint: 1 });
            this.issue(time, Command { idempotency, ..command(Principal::cluster(), action) });
        }
        this.issue_level_8();
        this.issue_level_9();
        this.issue_level_11();
        this.issue_level_12();
        this.issue_level_13();
        this.entries
    }

    fn apply(&mut self, time: Timestamp, command: &Command) -> Reply {
        let mut encoded = command.encode();
        if self.is_traced {
            Trace([7; 25]).append_to(&mut encoded);
        }

        let reply = self.store.apply(time, &encoded);
        self.entries.push((time, encoded));
        reply
    }

    /// Applies `asked` as a random principal, unless it is a command that only the leader issues.
    fn issue(&mut self, time: Timestamp, mut command: Command) {
        if matches!(
            command.action,
            Action::Expire(_) | Action::MarkSuspect(..) | Action::Advance | Action::RaiseLevel(_)
        ) {
            command.principal = Principal::cluster();
            self.apply(time, &command);
            return;
        }
        command.principal = match self.below(20) {
            0 => Principal::anonymous(None),
            1 | 2 => Principal::token("ci"),
            3..=8 => Principal::user("root"),
            9..=14 => Principal::user("ann"),
            _ => Principal::user(self.pick(&USERS)),
        };
        command.action = match self.below(20) {
            0 => Action::Cleanup(Box::new(command.action)),
            1 => Action::WithCredential(
                CredentialId::Token([self.byte(4); 32].into()),
                Box::new(command.action),
            ),
            2 | 3 => {
                Action::WithCredential(CredentialId::Password(self.password().salt), Box::new(command.action))
            }
            _ => command.action,
        };
        self.apply(time, &command);
    }

    /// A number less than `end`, from the splitmix64 sequence.
    fn below(&mut self, end: u64) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.random ^ (self.random >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % end
    }

    fn byte(&mut self, end: u8) -> u8 {
        self.below(end.into()).try_into().unwrap()
    }

    fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[usize::from(self.byte(choices.len().try_into().unwrap()))].clone()
    }

    fn key(&mut self) -> Key {
        Key::new(ResourceType::KV, &[b'a' + self.byte(5)])
    }

    fn value(&mut self) -> Value {
        vec![b'0' + self.byte(3)].into()
    }

    fn session(&mut self) -> SessionId {
        SessionId(1 + self.below(4))
    }

    fn ttl(&mut self) -> Option<Millis> {
        self.chance(40).then(|| Millis(1_000 * (1 + self.below(20))))
    }

    fn revision(&mut self) -> Revision {
        Revision((self.store.revision().0 + 2).saturating_sub(self.below(6)))
    }

    fn precondition(&mut self) -> Precondition {
        use Precondition::{Absent, Present};
        if self.chance(80) { Precondition::None } else { self.pick(&[Absent, Present]) }
    }

    fn password(&mut self) -> PasswordHash {
        let byte = u8::from(self.chance(20));
        PasswordHash { memory_kib: 1, iterations: 1, salt: [byte; 16].into(), hash: [byte; 32].into() }
    }

    fn role(&mut self) -> Role {
        let mut rules = Vec::new();
        for _ in 0..=self.below(3) {
            let verbs =
                Verb::ALL.into_iter().filter(|verb| self.chance(if *verb == Verb::Admin { 5 } else { 50 }));
            let verbs = verbs.collect();
            let names = match self.below(6) {
                0 => NameSet::One(self.key()),
                1 => NameSet::Range(self.key(), Some(self.key())),
                2 => NameSet::Prefix(self.key()).with_resource_type(ResourceType::ANY),
                3 => NameSet::all(ResourceType(b'a' + self.byte(26))),
                _ => NameSet::all(ResourceType::ANY),
            };
            rules.push(Rule { verbs, names });
        }
        let sessions = self.chance(30).then(|| self.below(3));
        let bytes = self.chance(30).then(|| self.below(4_000));
        let write_rate = self.chance(50).then(|| 1 + self.below(20));
        Role { rules, limits: RoleLimits { sessions, bytes, write_rate, ..RoleLimits::default() } }
    }

    fn user(&mut self, role: &str) -> User {
        User { roles: vec![role.into()], password: Some(self.password()) }
    }

    fn token(&mut self) -> AuthChange {
        let user: Option<Box<str>> = self.chance(30).then(|| self.pick(&USERS).into());
        let roles = if user.is_some() { Vec::new() } else { vec![self.pick(&ROLES).into()] };
        let token = AccessToken::new([self.byte(4); 32].into(), user, roles);
        AuthChange::Token { name: "ci".into(), token, ttl: self.ttl(), precondition: Precondition::None }
    }

    fn initial_policy(&mut self) -> Vec<AuthChange> {
        let verbs = Verb::ALL.into_iter().filter(|verb| *verb != Verb::Admin).collect();
        let unlimited = |rule| Role { rules: vec![rule], limits: RoleLimits::default() };
        let roles = [
            ("admin", "root", unlimited(Rule::admin())),
            (ROLES[0], USERS[0], unlimited(Rule { verbs, names: NameSet::all(ResourceType::ANY) })),
            (ROLES[1], USERS[1], self.role()),
            (ROLES[2], USERS[2], self.role()),
        ];
        let mut changes = vec![AuthChange::RequireNoPrincipals];
        for (name, user, role) in roles {
            changes.push(AuthChange::Role { name: name.into(), role, precondition: Precondition::None });
            changes.push(AuthChange::User {
                name: user.into(),
                user: self.user(name),
                precondition: Precondition::None,
            });
        }
        changes.extend([self.token(), AuthChange::SetEnabled { is_enabled: self.chance(85) }]);
        changes
    }

    fn access_change(&mut self) -> AuthChange {
        let user = self.pick(&USERS);
        let role = self.pick(&ROLES);
        match self.below(14) {
            0 => AuthChange::SetEnabled { is_enabled: self.chance(70) },
            1 | 2 => {
                AuthChange::Role { name: role.into(), role: self.role(), precondition: self.precondition() }
            }
            3 | 4 => AuthChange::User {
                name: user.into(),
                user: self.user(role),
                precondition: self.precondition(),
            },
            5 | 6 => self.token(),
            7 | 8 => {
                let all = [
                    (AuthKeyKind::Role, role),
                    (AuthKeyKind::User, user),
                    (AuthKeyKind::User, "root"),
                    (AuthKeyKind::Token, "ci"),
                ];
                let (kind, name) = self.pick(&all);
                AuthChange::Remove(kind, name.into())
            }
            9 | 10 => AuthChange::Login {
                password: self.password(),
                digest: [self.byte(4); 32].into(),
                ttl: Millis(5_000),
            },
            11 => AuthChange::Logout([self.byte(4); 32].into()),
            12 => AuthChange::Password { current: self.password(), new: self.password() },
            _ => AuthChange::RequireNoPrincipals,
        }
    }

    fn put(&mut self) -> Operation {
        Operation::Put(Put {
            key: self.key(),
            value: self.value(),
            content_type: ContentType::Text,
            attach: if self.chance(40) { Attach::Session(self.session()) } else { Attach::None },
            precondition: self.precondition(),
            return_previous: self.chance(20),
            deadline: None,
            keeps_value: None,
        })
    }

    fn claim(&mut self) -> ClaimCommand {
        let step = self.pick(&[
            ClaimStep::Request,
            ClaimStep::Request,
            ClaimStep::Request,
            ClaimStep::Withdraw,
            ClaimStep::Abandon,
            ClaimStep::Release,
        ]);
        let claim_requester =
            Requester { claim: ClaimId(self.below(3)), request: self.chance(80).then(|| self.below(3)) };
        let key = Key::new(ResourceType::KV, b"claimed");
        let operation = if step == ClaimStep::Request {
            let value = Some(self.value());
            let lease = None;
            let put =
                etcd::EtcdPut { key: key.clone(), value, lease, keeps_lease: false, return_previous: false };
            Operation::Etcd(Box::new(etcd::EtcdTxn::single(etcd::EtcdOp::Put(put))))
        } else {
            Operation::Delete(Delete {
                key: key.clone(),
                precondition: Precondition::None,
                return_previous: false,
            })
        };
        ClaimCommand {
            step,
            requester: claim_requester,
            resources: vec![ClaimedResource::key(None, key)],
            operation: Some(operation),
        }
    }

    fn etcd(&mut self) -> EtcdCommand {
        match self.below(16) {
            0..=2 => EtcdCommand::Grant(self.session(), self.ttl().unwrap_or(Millis(60_000))),
            3 => EtcdCommand::Revoke(self.session()),
            4 => EtcdCommand::Compact(self.revision()),
            5 => EtcdCommand::BumpRevision(self.revision()),
            _ => EtcdCommand::Transact(self.transaction(true)),
        }
    }

    fn keys(&mut self) -> EtcdKeyRange {
        if self.chance(60) {
            EtcdKeyRange::One(self.key())
        } else {
            EtcdKeyRange::Range(self.key(), self.chance(50).then(|| self.key()))
        }
    }

    fn transaction(&mut self, may_nest: bool) -> etcd::EtcdTxn {
        use Comparison::{Equal, Greater, Less, NotEqual};
        let mut compares = Vec::new();
        for _ in 0..self.below(2) {
            let small = self.byte(3).into();
            let revision = self.revision().0.cast_signed();
            let targets = [
                EtcdCompareTarget::Version(small),
                EtcdCompareTarget::Created(revision),
                EtcdCompareTarget::Modified(revision),
                EtcdCompareTarget::Value(self.value()),
                EtcdCompareTarget::Lease(small),
            ];
            let is = self.pick(&[Equal, NotEqual, Less, Greater]);
            let than = self.pick(&targets);
            compares.push(etcd::EtcdCompare { keys: self.keys(), comparison: is, target: than });
        }
        let then = (0..=self.below(2)).map(|_| self.step(may_nest)).collect();
        let otherwise = (0..self.below(2)).map(|_| self.step(may_nest)).collect();
        etcd::EtcdTxn { compares, then, otherwise }
    }

    fn step(&mut self, may_nest: bool) -> etcd::EtcdOp {
        match self.below(8) {
            0 if may_nest => etcd::EtcdOp::Nested(self.transaction(false)),
            1 => etcd::EtcdOp::Delete { keys: self.keys(), returns_previous: self.chance(50) },
            2 => etcd::EtcdOp::Range(etcd::RangeQuery {
                keys: self.keys(),
                at: self.chance(30).then(|| self.revision()),
                limit: self.chance(30).then(|| self.below(3)),
                sort: self.pick(&[etcd::SortField::Key, etcd::SortField::Modified, etcd::SortField::Value]),
                descending: self.chance(30),
                without_values: self.chance(30),
                created: None,
                modified: None,
                resolved_bytes: self.chance(40).then(|| self.below(1_000)),
            }),
            _ => etcd::EtcdOp::Put(etcd::EtcdPut {
                key: self.key(),
                value: self.chance(90).then(|| self.value()),
                lease: self.chance(30).then(|| self.session()),
                keeps_lease: self.chance(10),
                return_previous: self.chance(30),
            }),
        }
    }

    fn v2(&mut self) -> Operation {
        use coracle_recipes::etcd_v2::DeleteScope;
        let write = etcd_v2::Write {
            value: self.value(),
            is_directory: self.chance(15),
            ttl: self.ttl(),
            is_refresh: self.chance(10),
        };
        let compare =
            etcd_v2::Compare { value: Some(self.value()), modified: self.chance(20).then(|| self.below(5)) };
        let verb = match self.below(10) {
            0 => etcd_v2::TreeOperation::Create(write),
            1 => etcd_v2::TreeOperation::Append(write),
            2 => etcd_v2::TreeOperation::Update(write),
            3 => etcd_v2::TreeOperation::CompareAndSwap(write, compare),
            4 => etcd_v2::TreeOperation::CompareAndDelete(compare),
            5 => etcd_v2::TreeOperation::Delete(self.pick(&[
                DeleteScope::Value,
                DeleteScope::EmptyDirectory,
                DeleteScope::Tree,
            ])),
            _ => etcd_v2::TreeOperation::Set(write),
        };
        let path = etcd_v2::Path::new(self.pick(&["/a", "/a/b", "/c"]));
        coracle_recipes::Operation::V2(etcd_v2::Operation { path, verb }).encode()
    }
}

fn command(principal: Principal, action: Action) -> Command {
    Command { principal, idempotency: None, guards: Vec::new(), action }
}
