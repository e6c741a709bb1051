//! The topic workload: two topics with publishers, readers and one subscription (P1 to P3). Most runs retain so little
//! that readers miss messages.

mod cursor;
mod model;
mod readers;
mod subscription;

use coracle_app::resources::topic as app;
use coracle_recipes::topic::{NewTopicMessage, Operation, Overflow, Publish, Retention};
use coracle_store::{ContentType, Millis};
use futures::future::join3;

use super::messaging::{AT_ONCE, Sending, Workers, attempt, body, call_until_success, sent_once};
use crate::client::Client;
use crate::load_context::LoadContext;
use crate::verdict::Verdict;
use model::{Model, on_topics};
use readers::Reader;
use subscription::Subscription;

/// The trace subject. It is shared because pattern readers use both topics.
const NAME: &str = "news";
const TOPICS: [&str; 2] = ["news.home", "news.abroad"];
/// The topic and the pattern that clients read and subscribe to.
const SUBJECTS: [&str; 2] = ["news.home", "news.*"];

pub async fn run(load_context: LoadContext) -> Verdict {
    let rng = &load_context.rng;
    let owner = load_context.client("editor");
    for topic in TOPICS {
        let max_age = rng.chance(0.3).then(|| Millis(rng.draw(300..=3000)));
        let retention = Retention {
            max_age,
            max_bytes: None,
            max_messages: rng.pick(&[None, Some(3), Some(3), Some(10)]),
            max_per_key: rng.chance(0.2).then_some(1),
            overflow: if max_age.is_some() && rng.chance(0.3) {
                Overflow::Reject
            } else {
                Overflow::DropOldest
            },
            ..Retention::default()
        };
        let what = format!("{topic} {retention:?}");
        let request =
            async move |app, caller| app::configure(&app, caller, topic, retention.clone()).await.map(drop);
        call_until_success(&owner, NAME, what, request).await;
    }
    let subscription = Subscription::make(&owner).await;
    let workers = Workers::new(&load_context, subscription);
    let publishers =
        load_context.callers("publisher", 1..=2, async |client| publish(&load_context, &client).await);
    let readers =
        load_context.callers("follower", 1..=3, async |client| Reader::run(&load_context, &client).await);
    let (sends, readers, ()) = join3(publishers, readers, workers.run()).await;
    let drained = workers.drain("P2").await;

    let model = Model::replay(&load_context)?;
    sent_once(&load_context, ("P1", NAME), &sends.concat(), |entry| match on_topics(entry)? {
        (Operation::Publish(publish), Some(_)) => Some(publish.messages[0].body.clone()),
        _ => None,
    })?;
    readers.iter().try_for_each(|reader| reader.check(&load_context, &model))?;
    cursor::replay(&load_context, &model, subscription, &workers.empty_waits.take())?;
    workers.check()?;
    drained
}

async fn publish(load_context: &LoadContext, client: &Client) -> Vec<Sending> {
    let rng = &client.rng;
    let mut sends = Vec::new();
    while load_context.is_running() {
        let draft = |part| NewTopicMessage {
            key: rng.pick(&[None, Some("sport"), Some("weather")]).filter(|_| part == 0).map(Into::into),
            ttl: None,
            headers: Vec::new(),
            content_type: ContentType::Binary,
            body: body(client, format_args!("{}.{part}", sends.len())),
            dead: None,
            trace: None,
        };
        let topic = rng.pick(&TOPICS);
        let messages = (0..rng.pick(&[1, 1, 3])).map(draft).collect::<Vec<_>>();
        let first = messages[0].body.clone();

        let what =
            format!("publish {} to {topic}, first {first:?} key={:?}", messages.len(), messages[0].key);
        let publish = Publish { topic: topic.into(), messages, expect_last_seq: None };
        let request =
            async move |app, caller| Ok(app::publish(&app, caller, publish.clone()).await?.revision);
        sends.push((first, attempt(client, NAME, what, AT_ONCE, request).await));
        rng.sleep_millis(0..=rng.pick(&[20, 600, 1500])).await;
    }
    sends
}
