//! Handlers for `/v1/attention`, which list the problems of objects, and dismiss those that are about past losses.

use coracle_api::AttentionList;
use coracle_app::attention::{FAMILIES, losses};
use coracle_app::request::scan::{ObjectFilter, ObjectScan};
use coracle_recipes::losses::{Family, Object as Listed, Scope};
use coracle_recipes::topic::SubscriptionName;
use coracle_recipes::{self as recipes, auth};
use coracle_store::{ResourceType, Selection};

use crate::handlers::prelude::*;

pub fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/attention", list, Authenticated)
            .summary("List the problems of objects, each with its remedy.")
            .description(
                "The rules are those of the summary. This needs `read` on the name or the prefix, and \
                 examines at most 20,000 objects.",
            )
            .operation_id("attention")
            .example_query("family=queues"),
        Endpoint::post("/v1/attention/dismiss", dismiss, Authenticated)
            .summary("Dismiss problems about lost messages or expired services.")
            .description(
                "Exactly one of `name`, `prefix` and `unlisted` is required. This needs `configure` on the queues, \
                 subscriptions or services. `deleted` is the number of problems that were dismissed.",
            )
            .audited(Audit::InFile)
            .operation_id("attention.dismiss")
            .example_query("family=topics&name=orders&subscription=billing"),
    ]
}

params! { struct AttentionParams {
    /// The resource type.
    family: &'static str = one_of(&FAMILIES).example("queues"),
    /// Include only names that start with this prefix.
    prefix: Option<String>,
    /// Include only the object with this name, or the session with this ID.
    name: Option<String>,
    freshness: Freshness,
}}

async fn list(
    QueryParams(params): QueryParams<AttentionParams>,
    mut call: Call,
) -> ApiResult<api::AttentionList> {
    let AttentionParams { family, prefix, name, freshness } = params;
    let is_exact = name.is_some();
    let start = match (recipes::resource_type_by_name(family), prefix, name) {
        (_, Some(_), Some(_)) => return Err(bad_query("name", "cannot be combined with prefix")),
        (Some(resource_type), _, Some(name)) => {
            let name = call.state.object_name(family, &name);
            call.require(|| Verb::Read.on(auth::object(resource_type, &name))).await?;
            name
        }
        (Some(resource_type), prefix, None) => {
            let prefix = call.state.name_prefix(family, &prefix.unwrap_or_default());
            call.require(|| Verb::Read.on(auth::with_prefix(resource_type, &prefix))).await?;
            prefix
        }
        // The scan hides the sessions of other principals.
        (None, prefix, name) => name.or(prefix).unwrap_or_default().to_ascii_lowercase(),
    };

    let resource_type = recipes::resource_type_by_name(family).unwrap_or(ResourceType::SESSION);
    call.await_freshness(&Selection::Prefix(vec![resource_type.0]), freshness).await?;
    let scan = ObjectScan {
        family,
        prefix: &start,
        filter: &ObjectFilter { contains: None, attention: true, is_exact },
        read_filter: Some(&call.auth.read_filter()),
        after: None,
        at: None,
        limit: usize::MAX,
    };
    let found = scan.run(&call.state).await?;

    let mut body = AttentionList::default();
    body.items = found.problems.worst().to_vec();
    body.total = found.problems.total();
    body.scanned = found.scanned;
    body.complete = found.resume_after.is_none();
    body.revision = found.revision.0;
    Ok(Reply::read(found.revision, &body))
}

params! { struct DismissParams {
    /// The resource type.
    family: &'static str = one_of(&["queues", "topics", "services"]).example("topics"),
    /// Dismiss the problem of the object with this name. For a topic or pattern, also give `subscription`.
    name: Option<String>,
    /// The subscription that has lost messages.
    subscription: Option<String> = param().requires("name=orders"),
    /// Dismiss the problems of all objects whose names start with this prefix, which may be empty.
    prefix: Option<String>,
    /// Dismiss the problem `unlisted_losses`.
    unlisted: bool,
    /// The number of lost messages that you have seen. If there are more by now, nothing is dismissed. Not for `prefix`.
    lost: Option<u64> = number(0, 1 << 53).example("12"),
}}

async fn dismiss(
    QueryParams(params): QueryParams<DismissParams>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::Deleted> {
    let DismissParams { family: word, name, subscription, prefix, unlisted, lost } = params;
    let family = Family::named(word).ok_or_else(|| bad_query("family", "has no problems to dismiss"))?;
    if subscription.is_some() && (family != Family::Topics || name.is_none()) {
        return Err(bad_query("subscription", "requires family=topics and name"));
    }

    if lost.is_some() && prefix.is_some() {
        return Err(bad_query("lost", "cannot be combined with prefix"));
    }

    let scope = match (name, prefix, unlisted) {
        (Some(name), None, false) => {
            Scope::One(listed_object(family, call.state.object_name(word, &name).into(), subscription)?)
        }
        (None, Some(prefix), false) => Scope::Prefix(family, call.state.name_prefix(word, &prefix).into()),
        (None, None, true) => Scope::Overflow(family),
        _ => return Err(bad_query("name", "give exactly one of name, prefix and unlisted")),
    };
    Ok(Reply::deleted(&losses::dismiss(&call.state, &caller, scope, lost).await?))
}

fn listed_object(family: Family, name: Box<str>, subscription: Option<String>) -> HandlerResult<Listed> {
    match (family, subscription) {
        (Family::Queues, _) => Ok(Listed::Queue(name)),
        (Family::Services, _) => Ok(Listed::Service(name)),
        (Family::Topics, Some(own)) => {
            Ok(Listed::Subscription(SubscriptionName { subject: name, name: own.into() }))
        }
        (Family::Topics, None) => Err(bad_query("subscription", "required with the name of a topic")),
    }
}
