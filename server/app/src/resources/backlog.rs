//! Names the backlog for which the quota has rejected a message.

use std::time::Duration;

use coracle_api::ErrorCode;
use coracle_recipes::{self as recipes, queue, topic};
use coracle_store::auth::Verb;
use coracle_store::{Operation, Principal, View};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::{ApiError, App};

/// The number of objects read per acquisition of the state lock.
const BATCH_SIZE: usize = 100;
/// The result of a search is reused for this long, and for twenty times as long as the search took.
const MIN_REUSE: Duration = Duration::from_secs(1);

/// Where a request adds messages.
#[derive(Clone)]
pub(super) enum Destination {
    Queue(Box<str>),
    Topic(Box<str>),
}

/// The largest queue or topic of the cluster, and until when that is reused.
#[derive(Default)]
pub(crate) struct LargestBacklog(Mutex<Option<(Option<Destination>, Instant)>>);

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

    fn is_readable(&self, view: View<'_>, principal: &Principal) -> bool {
        let object = match self {
            Self::Queue(name) => recipes::auth::object(queue::RESOURCE_TYPE, name),
            Self::Topic(name) => recipes::auth::object(topic::RESOURCE_TYPE, name),
        };
        view.is_allowed(principal, &Verb::Read.on(object))
    }
}

impl LargestBacklog {
    async fn find(&self, app: &App) -> Option<Destination> {
        let mut known = self.0.lock().await;
        if let Some((largest, _)) = known.as_ref().filter(|(_, until)| Instant::now() < *until) {
            return largest.clone();
        }

        let began = Instant::now();
        let queue = largest_of(app, queue::list, Destination::Queue).await;
        let topic = largest_of(app, topic::names, Destination::Topic).await;
        let largest = queue.into_iter().chain(topic).max_by_key(|(bytes, _)| *bytes).map(|(_, it)| it);

        *known = Some((largest.clone(), Instant::now() + MIN_REUSE.max(20 * began.elapsed())));
        largest
    }
}

async fn largest_of(
    app: &App,
    list: fn(View<'_>, &str, Option<&str>, usize) -> Vec<String>,
    destination: fn(Box<str>) -> Destination,
) -> Option<(u64, Destination)> {
    let mut largest: Option<(u64, Destination)> = None;
    let mut after = None;
    loop {
        after = app.node.read(|store| {
            let mut names = list(store.view(), "", after.as_deref(), BATCH_SIZE);
            for name in &names {
                let candidate = destination(name.as_str().into());
                let bytes = candidate.bytes(store.view());
                if largest.as_ref().is_none_or(|(most, _)| bytes > *most) {
                    largest = Some((bytes, candidate));
                }
            }
            names.pop()
        });

        if after.is_none() {
            return largest;
        }
        tokio::task::yield_now().await;
    }
}

/// If the quota has rejected a request with messages, adds the cluster's largest backlog to the error. If the principal
/// may not read that one, it adds the largest of the request's destinations.
pub(super) async fn name_largest<T>(
    app: &App,
    principal: &Principal,
    destinations: &[Destination],
    result: Result<T, ApiError>,
) -> Result<T, ApiError> {
    let error = match result {
        Err(error) if error.code == ErrorCode::QuotaExceeded && !destinations.is_empty() => error,
        other => return other,
    };

    let largest = Box::pin(app.largest_backlog.find(app)).await;
    Err(app.node.read(|store| {
        let view = store.view();
        let readable = largest.iter().filter(|it| it.is_readable(view, principal));

        match readable.chain(destinations).max_by_key(|it| it.bytes(view)) {
            Some(it @ Destination::Queue(name)) => error.with_backlog("queue", name, it.bytes(view)),
            Some(it @ Destination::Topic(name)) => {
                let error = error.with_backlog("topic", name, it.bytes(view));
                match readable_subscription(view, principal, name) {
                    Some(it) => error.with_subscription(&it.subject, &it.name),
                    None => error,
                }
            }
            None => error,
        }
    }))
}

/// Returns the subscription that causes a topic's backlog, if the principal may list it.
fn readable_subscription(
    view: View<'_>,
    principal: &Principal,
    topic: &str,
) -> Option<topic::SubscriptionName> {
    let is_readable =
        |it: &topic::SubscriptionName| Destination::Topic(it.subject.clone()).is_readable(view, principal);
    topic::awaiting_subscription(view, topic).filter(is_readable)
}
