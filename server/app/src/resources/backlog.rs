//! Names the backlog for which the quota has rejected a message.

use coracle_api::ErrorCode;
use coracle_recipes::{self as recipes, queue, topic};
use coracle_store::auth::Verb;
use coracle_store::{Operation, Principal, View};

use crate::{ApiError, App};

/// Where a request adds messages.
pub(super) enum Destination {
    Queue(Box<str>),
    Topic(Box<str>),
}

impl Destination {
    pub fn of(operation: &Operation) -> Option<Self> {
        let Operation::Program(bytes) = operation else { return None };
        match recipes::Operation::decode(bytes).ok()? {
            recipes::Operation::Queue(queue::Operation::Send(send)) => Some(Self::Queue(send.queue)),
            recipes::Operation::Topic(topic::Operation::Publish(publish)) => Some(Self::Topic(publish.topic)),
            _ => None,
        }
    }

    fn bytes(&self, view: View<'_>) -> u64 {
        match self {
            Self::Queue(name) => queue::size_with_dead_letters(view, name),
            Self::Topic(name) => topic::read(view, name).and_then(|it| it.log).map_or(0, |log| log.bytes),
        }
    }

    /// Returns the queues into which it forwards, as far as the principal may read them.
    fn forwarding_targets(&self, view: View<'_>, principal: &Principal) -> Vec<Self> {
        let Self::Topic(name) = self else { return Vec::new() };
        let is_readable = |name: &str| {
            view.is_allowed(principal, &Verb::Read.on(recipes::auth::object(queue::RESOURCE_TYPE, name)))
        };
        topic::forwarding_targets(view, name).filter(|name| is_readable(name)).map(Self::Queue).collect()
    }
}

/// If the quota has rejected a request, adds the largest of its destinations and their forwarding targets to the error.
pub(super) fn name_largest(
    app: &App,
    principal: &Principal,
    destinations: &[Destination],
    error: ApiError,
) -> ApiError {
    if error.code != ErrorCode::QuotaExceeded {
        return error;
    }

    app.node.read(|store| {
        let view = store.view();
        let targets: Vec<_> =
            destinations.iter().flat_map(|it| it.forwarding_targets(view, principal)).collect();

        match targets.iter().chain(destinations).max_by_key(|it| it.bytes(view)) {
            Some(it @ Destination::Queue(name)) => error.with_backlog("queue", name, it.bytes(view)),
            Some(it @ Destination::Topic(name)) => error.with_backlog("topic", name, it.bytes(view)),
            None => error,
        }
    })
}
