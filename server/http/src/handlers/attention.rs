//! Handler for `/v1/attention`, which lists the problems of one object, or of the objects under a prefix.

use coracle_api::AttentionList;
use coracle_app::attention::FAMILIES;
use coracle_app::request::scan::{ObjectFilter, ObjectScan};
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
