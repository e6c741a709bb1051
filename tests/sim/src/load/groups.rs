//! The group workload. Members last as long as their sessions, and all readers see the same slot assignment (G1).

use std::collections::BTreeMap;

use coracle_app::resources::group;
use coracle_app::{ApiError, Caller};
use coracle_recipes::group::{GroupSummary, Join, Leave};
use coracle_store::{ContentType, Revision, SessionId};

use super::claims::{
    self, CALL_TIMEOUT, ClaimKind, ClaimReference, ClaimRules, ClaimSpec, LoggedClaim, ServedRequest,
};
use crate::client::{CallResult, Client, awaited};
use crate::load_context::LoadContext;
use crate::verdict::{Verdict, ensure};

const NAME: &str = "group";
const SLOTS: u64 = 8;

struct Group;

/// The group as one reader saw it.
#[derive(Debug)]
struct GroupObservation {
    revision: Revision,
    seen: GroupSummary,
    members: BTreeMap<String, SessionId>,
    /// Each slot with its owner, in order.
    slots: Vec<(u64, String)>,
}

pub async fn run(load_context: LoadContext) -> Verdict {
    let (claim_attempts, read) = futures::join!(claims::visits(&load_context, &Group), read(&load_context));
    let ledger = load_context.ledger();
    claims::check_guarantees(
        &load_context,
        Group.rules(),
        &claim_attempts?,
        &claims::logged_claims(&ledger, NAME),
    )
    .and(read)
}

/// Repeatedly waits for members and checks each response.
async fn read(load_context: &LoadContext) -> Verdict {
    let client = load_context.client("onlooker");
    let mut all = Vec::new();
    while load_context.is_running() {
        let least = client.rng.draw(1..=3);
        let wait = client.rng.millis(0..=1000);
        let newest = load_context.ledger().revision();
        let request = async move |app, caller| {
            let (found, _) =
                awaited(group::wait(&app, &caller, NAME, least, wait.into(), Some(SLOTS)).await?).await?;
            Ok(found.map(|found| GroupObservation::new(found.revision, &found.value)))
        };

        let call =
            client.call(NAME, format!("wait {wait:?} for {least}"), wait + CALL_TIMEOUT, request).await;
        if let CallResult::Success(Some(observed)) = call.result {
            ensure!(newest <= observed.revision, "C3", NAME, "{observed:?} is older than revision {newest}");
            ensure!(
                least <= observed.seen.size,
                "G1",
                NAME,
                "a wait for {least} members returned {observed:?}"
            );
            load_context.count("groups: slot assignments read");
            all.push(observed);
        }
        client.rng.sleep_millis(10..=400).await;
    }

    let ledger = load_context.ledger();
    let logged_claims = claims::logged_claims(&ledger, NAME);
    all.iter().try_for_each(|observed| observed.is_true(&logged_claims))?;

    for (before, after) in all.iter().zip(all.iter().skip(1)) {
        for ((slot, from), (_, to)) in before.slots.iter().zip(&after.slots).filter(|(was, is)| was != is) {
            let has_to = !after.members.contains_key(from) || !before.members.contains_key(to);
            ensure!(
                has_to,
                "G1",
                NAME,
                "slot {slot} moved between two members that both stayed: {before:?}, {after:?}"
            );
        }
    }
    Ok(())
}

impl GroupObservation {
    fn new(revision: Revision, group: &group::GroupSnapshot) -> Self {
        let members = group.members.iter();
        let mut slots: Vec<_> = members
            .clone()
            .flat_map(|it| it.slots.iter().flatten().map(|slot| (*slot, it.id.clone())))
            .collect();
        slots.sort();
        Self {
            revision,
            seen: group.summary,
            members: members.map(|it| (it.id.clone(), it.session)).collect(),
            slots,
        }
    }

    fn is_true(&self, logged_claims: &[LoggedClaim]) -> Verdict {
        let there = logged_claims.iter().filter(|logged_claim| logged_claim.is_there(self.revision));
        let members: BTreeMap<_, _> =
            there.filter_map(|logged_claim| Some((logged_claim.id.clone()?, logged_claim.session))).collect();
        let view =
            logged_claims.iter().flat_map(LoggedClaim::turns).filter(|turn| *turn <= self.revision).max();
        let seen = GroupSummary { size: members.len() as u64, view: view.unwrap_or_default() };
        ensure!(
            (&members, seen) == (&self.members, self.seen),
            "G1",
            NAME,
            "a read returned {self:?}, expected {seen:?} with members {members:?}"
        );
        let is_divided = self.slots.iter().map(|(slot, _)| *slot).eq(0..SLOTS);
        ensure!(is_divided, "G1", NAME, "a slot does not have exactly one owner in {self:?}");
        Ok(())
    }
}

impl ClaimKind for Group {
    type Terms = ();

    const HAS_WAIT_QUEUE: bool = false;

    fn rules(&self) -> &ClaimRules {
        &ClaimRules { subject: NAME, lasts: true, told: "G1", sure: "G1", prompt: "G1" }
    }

    fn wish(&self, client: &Client) -> ClaimSpec<()> {
        ClaimSpec { names: &[NAME], id: Some(client.name.clone()), terms: () }
    }

    async fn serve(spec: ClaimSpec<()>, serving: ServedRequest) -> Result<(), ApiError> {
        let ServedRequest { app, caller, patience: time_limit, received, .. } = &serving;
        let join = Join {
            group: NAME.into(),
            id: spec.id.unwrap_or_default().into(),
            attach: time_limit.attach.clone(),
            payload: b"here"[..].into(),
            content_type: ContentType::Text,
            progress: None,
        };
        let caller = caller.clone().renewing(&join.attach);
        let (done, mut undo_guard) = group::join(app, caller.clone(), join).await?;
        let session = done.outcome.session;
        let valid_for = app.grant_validity(&caller, time_limit.private, session).await;
        undo_guard.disarm();
        serving.report(session, Some(Revision(0)), *received + valid_for.as_duration());
        Ok(())
    }

    async fn give_back(&self, client: &Client, _: &ClaimSpec<()>, proof: ClaimReference) {
        let leave =
            Leave { group: NAME.into(), id: client.name.as_str().into(), session: Some(proof.session) };
        let request = async move |app, caller| {
            group::leave(&app, Caller { claim: proof.claim, ..caller }, leave.clone())
                .await
                .map(|it| it.outcome)
        };
        client.call_until_decided(NAME, format!("leave with {proof}"), CALL_TIMEOUT, request).await;
    }
}
