//! Handler for `/v1/attention`, which lists the problems of one object, or of the objects under a prefix.

use coracle_api::AttentionList;
use coracle_app::attention::FAMILIES;
use coracle_app::request::scan::{ObjectFilter, ObjectScan};
use coracle_recipes::{self as recipes, auth};
use coracle_store::auth::Verb;
use coracle_store::{ResourceType, Selection};
use http::StatusCode;

use crate::request::call::HttpCall;
use crate::response::problem::{HandlerResult, bad_query};
use crate::response::respond;

/// `GET /v1/attention`
pub async fn list(mut call: HttpCall) -> HandlerResult {
    let family = call.query.one_of("family", &FAMILIES.map(|it| (it, it)))?;
    let family = family.ok_or_else(|| bad_query("family", "required"))?;
    let (prefix, name) = (call.query.text("prefix")?, call.query.text("name")?);
    let freshness = call.freshness()?;
    call.query.finish()?;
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
    (body.items, body.total) = (found.problems.worst().to_vec(), found.problems.total());
    (body.scanned, body.complete) = (found.scanned, found.resume_after.is_none());
    body.revision = found.revision.0;
    Ok(respond::json(StatusCode::OK, found.revision, &body))
}
