//! Sets forwarding up with the token of a team whose role has a byte limit.

use coracle_app::auth::admin;
use coracle_recipes::queue;
use coracle_store::auth::{
    AccessToken, AuthChange, AuthKeyKind, NameSet, Role, RoleLimits, Rule as AccessRule, Verb, Verbs,
};
use coracle_store::command::Precondition;
use coracle_store::{Principal, ResourceType, View};

use crate::matrix::ledger::Rule;
use crate::matrix::scene::Scene;
use crate::matrix::subjects::QUEUE;

/// The names of a role and of its token.
pub const ADMIN: &str = "admin";
const TEAM: &str = "team";
const TEAM_BYTES: u64 = 4_000;
/// A message in a queue counts more than this.
const MESSAGE_BYTES: u64 = 500;

/// Enables authentication, and creates the team's token unless it exists. Returns that token's principal.
pub async fn create_team(scene: &Scene) -> Principal {
    let rule = |verb, names| AccessRule { verbs: Verbs::default().with(verb), names };
    let rules = vec![
        rule(Verb::Read, NameSet::all(ResourceType::ANY)),
        rule(Verb::Configure, NameSet::all(coracle_recipes::auth::SUBSCRIPTIONS)),
        rule(Verb::Write, coracle_recipes::auth::object(queue::RESOURCE_TYPE, QUEUE)),
    ];
    let team = Role { rules, limits: RoleLimits { bytes: Some(TEAM_BYTES), ..RoleLimits::default() } };
    let admin = Role { rules: vec![AccessRule::admin()], ..Role::default() };

    let mut changes = Vec::new();
    for (digest, name, role) in [(1, ADMIN, admin), (2, TEAM, team)] {
        let token = AccessToken::new([digest; 32].into(), None, vec![name.into()]);
        changes.push(AuthChange::Role { name: name.into(), role, precondition: Precondition::None });
        changes.push(AuthChange::Token {
            name: name.into(),
            token,
            ttl: None,
            precondition: Precondition::None,
        });
    }
    changes.push(AuthChange::SetEnabled { is_enabled: true });

    change(scene, "create the team", changes).await;
    Principal::token(TEAM)
}

pub async fn revoke_token(scene: &Scene) {
    change(scene, "revoke the team's token", vec![AuthChange::Remove(AuthKeyKind::Token, TEAM.into())]).await;
}

/// Checks that the queue holds no more than the team's limit allows.
pub async fn check_limit(scene: &Scene) {
    if scene.subject.has_role {
        let length =
            |view: View<'_>| queue::read(view, QUEUE).map_or(0, |it| it.ready + it.blocked + it.in_flight);
        let length = scene.read("read the length", length).await;
        Rule::Limit
            .require(length <= TEAM_BYTES / MESSAGE_BYTES, || format!("the queue has {length} messages"));
    }
}

async fn change(scene: &Scene, what: &str, changes: Vec<AuthChange>) {
    scene
        .must(what, async move |app, caller| admin::change(&app, caller, changes.clone()).await.map(drop))
        .await;
}
