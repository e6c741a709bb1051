//! Handlers for `/v1/elections`: campaign, proclaim, resign, renew, transfer and observe.

mod body;

use coracle_api::ErrorCode::{
    ElectionVacant, NotElected, NotLeader, SessionExpired, TooManyWaiters, WouldDeadlock,
};
use coracle_app::resources::election::{self as app, ELECTIONS};
use coracle_recipes::election::{Campaign, Candidacy, CandidateRef, ElectionDetails, MAX_VALUE_BYTES};

use crate::handlers::prelude::*;
use crate::handlers::shared::claims::{self, ClaimBody, ClaimOptions, OWNER, WaitParams, renewed};
use crate::handlers::shared::objects::RawReadParams;
use crate::response::wire;

pub fn group() -> RouteGroup {
    let description = "Leader election: one leader at a time with a published value, a wait queue of candidates, and a \
        fencing token for each term.";
    RouteGroup::new("Elections", description, &[routes]).of_recipe("elections")
}

fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/elections", |query, call| OBJECTS.list(query, call), Object(Verb::Read))
            .summary("List elections that have a leader.")
            .with_values()
            .param_description("attention", "Include only elections that have no leader.")
            .watches::<api::Election>(),
        Endpoint::get("/v1/elections/{name}", show, Object(Verb::Read))
            .summary("Get an election with its leader, the leader's value and the waiting candidates.")
            .description(
                "`leader` is null if there is no leader. With `format=raw`, the response is only the \
                 leader's value.",
            )
            .with_values()
            .watches::<api::Election>()
            .responds(200, Content::Value)
            .problems(&[ElectionVacant]),
        Endpoint::post("/v1/elections/{name}/campaign", campaign, Object(Verb::Write))
            .summary("Become the leader, or wait as a candidate.")
            .description(
                "The body is the value that the candidate publishes once it is the leader. 202 means that \
                 the session keeps its position in the wait queue.",
            )
            .acquiring()
            .example_query("ttl=1m")
            .example_body("10.0.0.7:80")
            .problems(&[NotElected, WouldDeadlock, TooManyWaiters]),
        Endpoint::post("/v1/elections/{name}/proclaim", proclaim, Object(Verb::Write))
            .summary("Publish a new value as the leader.")
            .example_body("10.0.0.7:81")
            .problems(&[NotLeader, SessionExpired]),
        Endpoint::post("/v1/elections/{name}/resign", resign, Object(Verb::Write))
            .summary("Step down as the leader, or leave the wait queue.")
            .urgency(Urgency::Exempt)
            .problems(&[NotLeader, SessionExpired]),
        Endpoint::post("/v1/elections/{name}/renew", claims::renew, Object(Verb::Write))
            .summary("Renew the session, if it is the leader.")
            .urgency(Urgency::Vital)
            .problems(&[NotLeader, SessionExpired]),
        Endpoint::post("/v1/elections/{name}/transfer", claims::transfer, Object(Verb::Write))
            .summary("Transfer leadership to another session.")
            .problems(&[NotLeader, SessionExpired]),
    ]
}

static OBJECTS: ResourceReader<ElectionDetails, api::Election> =
    ResourceReader { resource: &ELECTIONS, to_json: body::election, sessions: Some(body::leader_session) };

async fn show(
    PathParams(name): PathParams<String>,
    QueryParams(RawReadParams { format, mode }): QueryParams<RawReadParams>,
    mut call: Call,
) -> ApiResult<api::Election> {
    if let Some(watch) = mode.watch {
        return OBJECTS.watch(call, watch, Some(name), String::new()).await.map(Reply::from);
    }
    if let Some(unchanged) = call.prepare_read(ELECTIONS.selection(&name)?, mode.read).await? {
        return Ok(unchanged.into());
    }
    if format.is_raw() {
        return Ok(body::raw_value(&app::proclaimed_value(&call.state, &name)?).into());
    }
    OBJECTS.object_response(&call, &name, app::not_found).await
}

params! { struct CampaignParams {
    /// Candidates with a higher priority are elected first.
    priority: u8 = number(0, 255).or(0),
    waiting: WaitParams,
    owner: Box<str> = OWNER,
    lifetime: Lifetime,
    claim: ClaimName,
}}

async fn campaign(
    PathParams(name): PathParams<String>,
    QueryParams(params): QueryParams<CampaignParams>,
    Write(call, caller, body): Write<RawValue>,
) -> ApiResult<ClaimBody<api::Elected>> {
    let CampaignParams { priority, owner, .. } = params;
    let options = ClaimOptions::new(&params.waiting, params.lifetime, params.claim)?;
    let RawValue(value, content_type) = leader_value(body)?;
    let claim = app::ElectionClaim(Campaign {
        election: name.into(),
        candidacy: Candidacy { priority, value, content_type },
        attach: options.attach(),
        owner,
        wait: options.waits(),
    });
    claims::make_claim(call, caller, options, claim).await
}

fn leader_value(body: RawValue) -> HandlerResult<RawValue> {
    body.at_most("election_value_bytes", MAX_VALUE_BYTES)
}

params! { struct ProclaimParams {
    session: SessionId = claims::SESSION,
    /// The fencing token of the leader's term.
    token: Revision = positive(),
}}

async fn proclaim(
    PathParams(election): PathParams<Box<str>>,
    QueryParams(params): QueryParams<ProclaimParams>,
    Write(call, caller, body): Write<RawValue>,
) -> ApiResult<api::Renewed> {
    let claim = CandidateRef { election, session: params.session, token: Some(params.token) };
    let RawValue(value, content_type) = leader_value(body)?;
    Ok(renewed(&app::proclaim(&call.state, caller, claim, value, content_type).await?))
}

params! { struct ResignParams {
    session: SessionId = claims::SESSION,
    token: Option<Revision> = claims::TOKEN,
    /// Campaign again, behind all other candidates of the same priority.
    rejoin: bool,
    claim: ClaimName,
}}

async fn resign(
    PathParams(election): PathParams<Box<str>>,
    QueryParams(params): QueryParams<ResignParams>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::Resigned> {
    let claim = CandidateRef { election, session: params.session, token: params.token };
    let caller = params.claim.only_if(!params.rejoin)?.add_to(caller);
    let done = app::resign(&call.state, caller, claim, params.rejoin).await?;
    let leader = done.outcome.as_ref().map(|leader| wire::session(leader.session));
    Ok(Reply::written(&done, &api::Resigned { leader, revision: done.revision.0 }))
}
