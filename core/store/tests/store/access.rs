//! Compares rights and per-role usage with a model that checks each rule against each name.

use std::sync::Arc;

use coracle_store::auth::{
    AuthChange, AuthKeyKind, CredentialId, Denial, MAX_LOGINS, NameSet, PasswordHash, Privilege,
    RequiredPermission, Rights, Role, RoleLimits, Rule, User, Verb,
};
use coracle_store::command::{Delete, Precondition, Put};
use coracle_store::limits::KEY_OVERHEAD;
use coracle_store::program::NoProgram;
use coracle_store::{
    Action, Attach, Command, ContentType, FeatureLevel, Key, Loader, Millis, Operation, Principal, Rejection,
    ResourceType, Store, Timestamp,
};
use coracle_test_support::property;
use proptest::collection::vec;
use proptest::prelude::*;

const BYTES: [u8; 4] = [0, 1, b'a', 0xff];

fn key() -> impl Strategy<Value = Key> {
    vec(prop::sample::select(&BYTES[..]), 0..3).prop_map(|name| Key::new(ResourceType::KV, &name))
}

fn names() -> impl Strategy<Value = NameSet> {
    let range = (key(), prop::option::of(key()))
        .prop_filter("not empty", |(start, end)| end.as_ref().is_none_or(|end| start < end));
    prop_oneof![
        key().prop_map(NameSet::One),
        key().prop_map(NameSet::Prefix),
        range.prop_map(|(start, end)| NameSet::Range(start, end))
    ]
}

fn role() -> impl Strategy<Value = Role> {
    let verbs = vec(prop::sample::select(&[Verb::Read, Verb::Write, Verb::Admin][..]), 1..3);
    let rule = (verbs, names()).prop_map(|(verbs, names)| Rule { verbs: verbs.into_iter().collect(), names });
    vec(rule, 0..5).prop_map(|rules| Role {
        rules,
        limits: RoleLimits { bytes: Some(1 << 40), ..RoleLimits::default() },
    })
}

fn has(names: &NameSet, key: &Key) -> bool {
    match names {
        NameSet::One(one) => one == key,
        NameSet::Prefix(prefix) => key.as_bytes().starts_with(prefix.as_bytes()),
        NameSet::Range(start, end) => start <= key && end.as_ref().is_none_or(|end| key < end),
    }
}

fn allows(role: &Role, verb: Verb, key: &Key) -> bool {
    role.rules
        .iter()
        .any(|rule| (rule.verbs.has(verb) || rule.verbs.has(Verb::Admin)) && has(&rule.names, key))
}

/// Returns every key at which a rule can start or end, and some keys in between.
fn universe() -> Vec<Key> {
    let mut all = vec![Key::new(ResourceType::KV, &[])];
    for length in 0..3 {
        let longer = all.iter().filter(|key| key.name().len() == length);
        let longer: Vec<_> =
            longer.flat_map(|key| [0, 1, 2, b'a', b'b', 0xff].map(|byte| key.extended(&[&[byte]]))).collect();
        all.extend(longer);
    }
    all
}

fn apply(store: &mut Store, principal: Principal, action: Action) -> Result<(), Rejection> {
    let command = Command { principal, idempotency: None, guards: Vec::new(), action };
    let reply = store.apply(Timestamp(1), &command.encode()).result.map(drop);
    store.check_invariants().unwrap();
    reply
}

fn restarted(store: &Store) -> Store {
    let mut loader = Loader::new(Box::new(NoProgram));
    store.rows().iter().for_each(|row| loader.row(row.table, &row.key, row.value.as_ref().unwrap()).unwrap());
    loader.finish().unwrap()
}

fn user(name: &str, roles: &[&str], password: Option<PasswordHash>) -> AuthChange {
    AuthChange::User {
        name: name.into(),
        user: User { roles: roles.iter().map(|it| (*it).into()).collect(), password },
        precondition: Precondition::None,
    }
}

fn password() -> PasswordHash {
    PasswordHash { memory_kib: 1, iterations: 1, salt: [0; 16].into(), hash: [0; 32].into() }
}

fn closed(level: FeatureLevel) -> (Store, Result<(), Rejection>) {
    let mut store = Store::new(Box::new(NoProgram), level);
    let role = |name: &str, rules| AuthChange::Role {
        name: name.into(),
        role: Role { rules, ..Role::default() },
        precondition: Precondition::None,
    };
    let roles = [role("admin", vec![Rule::admin()]), role("0", Vec::new()), role("1", Vec::new())];
    let rest = [
        user("root", &["admin"], Some(password())),
        user("ann", &["0", "1"], None),
        AuthChange::SetEnabled { is_enabled: true },
    ];
    let result =
        apply(&mut store, Principal::anonymous(None), Action::Auth(roles.into_iter().chain(rest).collect()));
    (store, result)
}

#[derive(Debug, Clone)]
enum Step {
    Role(usize, Role),
    /// Writes a value of this length, or deletes the key for `None`.
    Write(Key, Option<usize>),
    /// Changes a role in an entry that is then rejected.
    Undone(Role),
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    let named = key().prop_filter("a name", |key| !key.name().is_empty());
    prop_oneof![
        2 => (0..2_usize, role()).prop_map(|(which, role)| Step::Role(which, role)),
        8 => (named, prop::option::of(0..9_usize)).prop_map(|(key, length)| Step::Write(key, length)),
        1 => role().prop_map(Step::Undone),
        1 => Just(Step::Restart),
    ]
}

proptest! {
    #![proptest_config(property::runs(512))]

    #[test]
    fn name_set_is_allowed_only_if_each_name_is(roles in vec(role(), 1..3), asked in vec(names(), 8)) {
        let rights = Rights::from_roles(&roles.iter().collect::<Vec<_>>());
        let universe = universe();
        for (names, verb) in asked.iter().zip([Verb::Read, Verb::Write].into_iter().cycle()) {
            let mut each = universe.iter().filter(|key| has(names, key));
            let expected = each.all(|key| roles.iter().any(|role| allows(role, verb, key)));
            prop_assert_eq!(rights.allows(&verb.on(names.clone())), expected, "{:?} {:?}", verb, names);
        }
        let may = |verb, key| roles.iter().any(|role| allows(role, verb, key));
        prop_assert_eq!(rights.has_write_without_read(), universe.iter().any(|key| may(Verb::Write, key) && !may(Verb::Read, key)));
    }

    #[test]
    fn entries_are_authorized_and_counted_by_the_rules_at_their_revision(steps in vec(step(), 0..40)) {
        let mut store = closed(FeatureLevel::NEWEST).0;
        let mut roles = [Role::default(), Role::default()];
        let set = |which: usize, role| AuthChange::Role { name: which.to_string().into(), role, precondition: Precondition::None };
        for step in steps {
            match step {
                Step::Role(which, role) => {
                    roles[which] = role.clone();
                    apply(&mut store, Principal::user("root"), Action::Auth(vec![set(which, role)])).unwrap();
                }
                Step::Undone(role) => {
                    let changes = vec![set(0, role), AuthChange::Remove(AuthKeyKind::User, "root".into())];
                    prop_assert_eq!(apply(&mut store, Principal::user("root"), Action::Auth(changes)), Err(Denial::LastAdmin.into()));
                }
                Step::Write(key, length) => {
                    let may = roles.iter().any(|role| allows(role, Verb::Write, &key));
                    let precondition = Precondition::None;
                    let return_previous = false;
                    let action = Action::One(match length {
                        None => Operation::Delete(Delete { key, precondition, return_previous }),
                        Some(length) => {
                            let value = vec![0; length].into();
                            let content_type = ContentType::Binary;
                            Operation::Put(Put { key, value, content_type, attach: Attach::None, precondition, return_previous, deadline: None, keeps_value: None })
                        }
                    });
                    prop_assert_eq!(apply(&mut store, Principal::anonymous(Some("user:root")), action.clone()), Err(Denial::Unauthenticated.into()));
                    prop_assert_eq!(apply(&mut store, Principal::user("ann"), action).is_ok(), may);
                }
                Step::Restart => store = restarted(&store),
            }
            for (which, role) in roles.iter().enumerate() {
                let counted = store.view().scan(ResourceType::KV, &[]).filter(|(key, _)| allows(role, Verb::Write, key));
                let bytes: usize = counted.map(|(key, record)| key.as_bytes().len() + record.value.len() + KEY_OVERHEAD).sum();
                prop_assert_eq!(store.policy().used_bytes(&which.to_string()), role.limits.bytes.map(|_| bytes as u64));
            }
        }
    }
}

/// Regression test: each principal had its own copy of the rights, of up to several megabytes.
#[test]
fn principals_with_the_same_roles_share_rights_until_the_last_is_removed() {
    let mut store = closed(FeatureLevel::NEWEST).0;
    let mut change = |change| {
        apply(&mut store, Principal::cluster(), Action::Auth(vec![change])).unwrap();
        ["ann", "bob"].map(|name| store.policy().rights(&Principal::user(name), store.now()).cloned())
    };
    let [Some(ann), Some(bob)] = change(user("bob", &["0", "1"], None)) else { panic!("both are known") };
    assert!(Arc::ptr_eq(&ann, &bob));
    assert!(
        matches!(change(AuthChange::Remove(AuthKeyKind::User, "ann".into())), [None, Some(it)] if Arc::ptr_eq(&it, &bob))
    );
    drop(bob);
    change(user("bob", &["0"], None));
    assert_eq!(Arc::strong_count(&ann), 1);
}

#[test]
fn authentication_cannot_be_enabled_below_its_feature_level() {
    assert_eq!(closed(FeatureLevel::ETCD_API).1, Err(Rejection::Malformed));
}

#[test]
fn privileges_and_self_service_start_at_level_seven_and_survive_a_restart() {
    let old = [1; 32].into();
    let new = [2; 32].into();
    let role = Role { rules: vec![Privilege::Backup.permission().into()], ..Role::default() };
    for (level, expected) in
        [(FeatureLevel::ACCESS_CONTROL, Err(Rejection::Malformed)), (FeatureLevel::WAITER_EVICTION, Ok(()))]
    {
        let mut store = closed(level).0;
        // Level 6 stores any role, so the node waits for level 7 before it proposes this one.
        let privileged =
            AuthChange::Role { name: "backup".into(), role: role.clone(), precondition: Precondition::None };
        assert_eq!(privileged.required_level(), FeatureLevel::WAITER_EVICTION);
        assert_eq!(apply(&mut store, Principal::user("root"), Action::Auth(vec![privileged])), Ok(()));
        for (who, change) in [
            ("ann", AuthChange::IssueOwn { label: "laptop".into(), digest: old, ttl: Millis(99) }),
            ("ann", AuthChange::Rotate { current: old, new, overlap: Millis(9) }),
        ] {
            assert_eq!(apply(&mut store, Principal::user(who), Action::Auth(vec![change])), expected);
        }
        let ends =
            [old, new].map(|digest| restarted(&store).policy().token(&digest).and_then(|it| it.expires));
        assert_eq!(ends, [10, 100].map(|end| expected.is_ok().then_some(Timestamp(end))));
    }
}

#[test]
fn a_login_manages_the_users_own_tokens_but_an_access_token_does_not() {
    let mut store = closed(FeatureLevel::NEWEST).0;
    let [login, token, copy] = [1, 2, 3].map(|byte| [byte; 32].into());
    let mut change = |basis, change| {
        let action = Action::WithCredential(basis, Box::new(Action::Auth(vec![change])));
        apply(&mut store, Principal::user("root"), action)
    };
    change(
        CredentialId::Password(password().salt),
        AuthChange::Login { password: password(), digest: login, ttl: Millis(99) },
    )
    .unwrap();
    change(
        CredentialId::Token(login),
        AuthChange::IssueOwn { label: "laptop".into(), digest: token, ttl: Millis(99) },
    )
    .unwrap();
    for own in [
        AuthChange::IssueOwn { label: "copy".into(), digest: copy, ttl: Millis(999) },
        AuthChange::RevokeOwn("laptop".into()),
    ] {
        assert_eq!(
            change(CredentialId::Token(token), own),
            Err(Denial::MissingPermission(RequiredPermission::admin()).into())
        );
    }
    change(CredentialId::Token(login), AuthChange::RevokeOwn("laptop".into())).unwrap();
}

#[test]
#[ignore = "slow tier: needs a large state"]
fn user_keeps_its_newest_logins_and_cannot_log_in_with_an_old_password() {
    let mut store = closed(FeatureLevel::NEWEST).0;
    let password = password();
    apply(&mut store, Principal::cluster(), Action::Auth(vec![user("ann", &[], Some(password))])).unwrap();
    let digest = |n: usize| std::array::from_fn(|place| n.to_le_bytes()[place % 8]).into();
    let login =
        |password, n| Action::Auth(vec![AuthChange::Login { password, digest: digest(n), ttl: Millis(9) }]);
    (0..=MAX_LOGINS).for_each(|n| apply(&mut store, Principal::user("ann"), login(password, n)).unwrap());
    let other = login(PasswordHash { salt: [1; 16].into(), ..password }, 0);
    assert_eq!(apply(&mut store, Principal::user("ann"), other), Err(Denial::Unauthenticated.into()));
    assert_eq!(
        [0, 1, MAX_LOGINS].map(|n| restarted(&store).policy().token(&digest(n)).is_some()),
        [false, true, true]
    );
}

#[test]
fn certificate_only_admin_counts_as_an_admin_only_in_its_own_requests() {
    let mut store = closed(FeatureLevel::NEWEST).0;
    let mut apply_auth =
        |who: &str, change| apply(&mut store, Principal::user(who), Action::Auth(vec![change]));
    apply_auth("root", user("machine", &["admin"], None)).unwrap();
    let remove = |name: &str| AuthChange::Remove(AuthKeyKind::User, name.into());
    assert_eq!(apply_auth("root", remove("root")), Err(Denial::LastAdmin.into()));
    apply_auth("machine", remove("root")).unwrap();
    apply_auth("machine", remove("ann")).unwrap();
    assert_eq!(apply_auth("machine", remove("machine")), Err(Denial::LastAdmin.into()));
}
