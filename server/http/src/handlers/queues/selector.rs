//! The parameters with which a list, a count, a purge, an expedite and a redrive select messages.

use coracle_api::queue::WaitingFor;
use coracle_app::request::text_filter::TextFilter;
use coracle_app::resources::queue::{self as app, MessageFilter, Selected};
use coracle_recipes::auth;
use coracle_recipes::queue::{self, MessageStateKind};

use crate::handlers::prelude::*;
use crate::handlers::shared::filter;

/// The state of a message, or that it is a dead letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StateParam {
    Ready,
    Blocked,
    Delayed,
    InFlight,
    Held,
    Dead,
}

words!(StateParam {
    "ready" => Ready, "blocked" => Blocked, "delayed" => Delayed, "in_flight" => InFlight, "held" => Held, "dead" => Dead,
});
words!(WaitingFor {
    "receiver" => Receiver, "group" => Group, "group_concurrency" => GroupConcurrency, "max_in_flight" => MaxInFlight,
    "rate" => Rate, "paused" => Paused, "delay" => Delay, "retry" => Retry, "release" => Release,
});

params! { #[derive(Debug, Default, PartialEq)] struct SelectorParams {
    /// Select only messages in this state. `ready` lists them in delivery order, and `dead` selects those of the
    /// dead-letter queue.
    state: Option<StateParam>,
    /// Select only the messages that wait for this.
    waiting_for: Option<WaitingFor> = param().not_for_watch(),
    /// Select only the messages of this group, and the dead letters that belonged to it.
    group: Option<String> = name().not_for_watch(),
    /// Select only the messages that were sent with this deduplication ID, and their dead letters.
    dedup_id: Option<String> = name().not_for_watch(),
    /// Select only messages with this text, ignoring case, in the value, an ID, the trace context, the group, a header or
    /// the failure reason.
    contains: Option<String> = filter::CONTAINS,
    /// Leave out the messages that were sent, or began to match, after this revision, such as that of a count.
    until: Option<Revision> = number(0, 1 << 53).example("812").not_for_watch(),
}}

impl SelectorParams {
    /// Selects messages of the queue `name` or of its dead-letter queue, by this node's state.
    pub async fn select(self, call: &mut Context, name: &str) -> HandlerResult<Selected> {
        let queue = if self.state == Some(StateParam::Dead) {
            app::dead_letters(&call.state, name)
        } else {
            name.to_owned()
        };
        self.select_in(call, &queue).await
    }

    /// Selects messages of `queue` itself, which the caller must be allowed to read.
    pub async fn select_in(self, call: &mut Context, queue: &str) -> HandlerResult<Selected> {
        call.require(|| Verb::Read.on(auth::object(queue::RESOURCE_TYPE, queue))).await?;

        let Self { state, waiting_for, group, dedup_id, contains, until } = self;
        let state = state.and_then(StateParam::kind).or(waiting_for.map(state_while));
        // An unset shell variable must not make a write select everything.
        if contains.as_deref() == Some("") && call.endpoint.method == http::Method::POST {
            return Err(bad_query("contains", "must not be empty"));
        }
        let contains = contains.filter(|text| !text.is_empty()).map(|text| TextFilter::new(&text));
        Ok(Selected::new(
            queue,
            state,
            MessageFilter { id: None, group, dedup_id, contains, waiting_for, origin: None, until },
        ))
    }
}

impl StateParam {
    fn kind(self) -> Option<MessageStateKind> {
        match self {
            Self::Ready => Some(MessageStateKind::Ready),
            Self::Blocked => Some(MessageStateKind::Blocked),
            Self::Delayed => Some(MessageStateKind::Delayed),
            Self::InFlight => Some(MessageStateKind::InFlight),
            Self::Held => Some(MessageStateKind::Held),
            Self::Dead => None,
        }
    }
}

fn state_while(waiting_for: WaitingFor) -> MessageStateKind {
    match waiting_for {
        WaitingFor::Group | WaitingFor::GroupConcurrency => MessageStateKind::Blocked,
        WaitingFor::Delay | WaitingFor::Retry => MessageStateKind::Delayed,
        WaitingFor::Release => MessageStateKind::Held,
        _ => MessageStateKind::Ready,
    }
}
