//! Handlers that report the activity of all resource types, for example to a dashboard or an audit tail: `/v1/events`,
//! `/v1/changes` and `/v1/history`.

pub mod changes;
pub mod history;

use coracle_app::stream::watch::{ResourceFilter, resource_types};

use crate::handlers::prelude::*;
use crate::handlers::shared::{objects, watch};
use crate::response::event::{self, EventValues};

pub fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/events", stream, Authenticated)
            .summary("Stream the changes of all resource types.")
            .description(
                "The stream has no snapshot. After a `gap`, it continues with the oldest retained change.",
            )
            .with_values()
            .streams::<api::WatchFrame<api::EventInfo>>("")
            .problems(&[ErrorCode::Compacted]),
    ]
}

params! {
    /// The response is always a stream, so `watch` has no effect.
    struct EventsParams {
        filter: FilterParams,
        /// Report the `size` of each stored value instead of the value.
        keys_only: bool,
        freshness: Freshness,
        _watch: bool = watch::WATCH,
        watch: watch::WatchParams = param().documents(watch::WATCH_PARAMS.documents),
    }

    /// The parameters that select objects.
    struct FilterParams {
        /// Include only these resource types, separated by commas, such as `locks,queues`.
        family: Option<String> = Param::new(Kind::ResourceTypes),
        prefix: Box<str> = objects::PREFIX,
        /// Include only the object with exactly this name: the key for `kv`, or the ID for `sessions`.
        name: Option<String> = NOT_EMPTY.example("deploy"),
    }
}

async fn stream(
    QueryParams(params): QueryParams<EventsParams>,
    mut call: Call,
) -> HandlerResult<UntypedReply> {
    let EventsParams { filter, keys_only, freshness, mut watch, .. } = params;
    watch.stream.freshness = freshness;
    let values = if keys_only { EventValues::SizeOnly } else { EventValues::Whole };
    let filter = filter.authorize(&mut call).await?;
    let selection = filter.selection();
    let auth = call.auth.clone();
    let write_event: watch::EventWriter = Box::new(move |out, event| {
        filter.matches(event)
            && auth.read_filter().allows_event(event)
            && event::any_event_with(out, event, values)
    });
    watch::open(call, watch, watch::HttpWatchScope::events(selection, write_event)).await
}

/// A filter that no event could match if it were empty.
const NOT_EMPTY: Param = text(1, usize::MAX);

impl FilterParams {
    /// Returns the selected resource types, or none for all of them.
    fn families(&self) -> HandlerResult<Vec<&'static str>> {
        word_list(self.family.as_deref(), "family", "resource type", &resource_types().collect::<Vec<_>>())
    }

    /// Returns the filter, unless it asks for particular names that the client may not read.
    async fn authorize(&self, call: &mut Context) -> HandlerResult<ResourceFilter> {
        let filter = call.state.resource_filter(&self.families()?, &self.prefix, self.name.as_deref());
        if let Some(names) = filter.required_names() {
            call.require(|| Verb::Read.on(names)).await?;
        }
        Ok(filter)
    }
}

/// Parses a comma-separated list of `known` words. `what` names one of them in the error.
fn word_list(
    text: Option<&str>,
    parameter: &'static str,
    what: &str,
    known: &[&'static str],
) -> HandlerResult<Vec<&'static str>> {
    let Some(text) = text else { return Ok(Vec::new()) };
    let find = |word: &str| {
        known.iter().copied().find(|it| *it == word).ok_or_else(|| {
            let word: String = word.chars().take(40).collect();
            bad_query(parameter, format!("unknown {what} {word:?}; use any of {}", known.join(",")))
        })
    };
    text.split(',').map(find).collect()
}
