//! Handlers that report the activity of all resource types, for example to a dashboard or an audit tail: `/v1/events`,
//! `/v1/changes` and `/v1/history`.

pub mod changes;
pub mod history;

use coracle_app::stream::watch::{ResourceFilter, resource_types};
use coracle_store::auth::Verb;

use crate::handlers::shared::watch;
use crate::request::call::HttpCall;
use crate::response::event::{self, EventValues};
use crate::response::problem::{HandlerResult, bad_query};

/// `GET /v1/events`
pub async fn stream(mut call: HttpCall) -> HandlerResult {
    let filter = FilterParams::parse(&mut call)?;
    let is_keys_only = call.query.flag("keys_only")?.unwrap_or(false);
    let values = if is_keys_only { EventValues::SizeOnly } else { EventValues::Whole };
    // The response is always a stream, so `watch` is accepted and ignored.
    call.query.flag("watch")?;
    let watch_params = watch::parse(&mut call)?;
    let filter = filter.authorize(&mut call).await?;
    let (selection, auth) = (filter.selection(), call.auth.clone());
    let write_event: watch::EventWriter = Box::new(move |out, event| {
        filter.matches(event)
            && auth.read_filter().allows_event(event)
            && event::any_event_with(out, event, values)
    });
    watch::open(call, watch_params, watch::HttpWatchScope::events(selection, write_event)).await
}

/// The parameters that select objects.
struct FilterParams {
    /// Empty for all resource types.
    families: Vec<&'static str>,
    prefix: String,
    name: Option<String>,
}

impl FilterParams {
    fn parse(call: &mut HttpCall) -> HandlerResult<Self> {
        let families = word_list(call, "family", "resource type", &resource_types().collect::<Vec<_>>())?;
        let prefix = call.query.text("prefix")?.unwrap_or_default();
        Ok(Self { families, prefix, name: nonempty_text(call, "name")? })
    }

    /// Returns the filter, unless it asks for particular names that the client may not read.
    async fn authorize(&self, call: &mut HttpCall) -> HandlerResult<ResourceFilter> {
        let filter = call.state.resource_filter(&self.families, &self.prefix, self.name.as_deref());
        if let Some(names) = filter.required_names() {
            call.require(|| Verb::Read.on(names)).await?;
        }
        Ok(filter)
    }
}

/// Parses a comma-separated list of `known` words. `what` names one of them in the error.
fn word_list(
    call: &mut HttpCall,
    parameter: &'static str,
    what: &str,
    known: &[&'static str],
) -> HandlerResult<Vec<&'static str>> {
    let Some(text) = call.query.text(parameter)? else { return Ok(Vec::new()) };
    let find = |word: &str| {
        known.iter().copied().find(|it| *it == word).ok_or_else(|| {
            let word: String = word.chars().take(40).collect();
            bad_query(parameter, format!("unknown {what} {word:?}; use any of {}", known.join(",")))
        })
    };
    text.split(',').map(find).collect()
}

/// Parses a filter that no event could match if it were empty.
fn nonempty_text(call: &mut HttpCall, parameter: &'static str) -> HandlerResult<Option<String>> {
    match call.query.text(parameter)? {
        Some(text) if text.is_empty() => Err(bad_query(parameter, "must not be empty")),
        text => Ok(text),
    }
}
