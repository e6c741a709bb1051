//! Validates a transaction's comparisons and operations, and converts them from JSON to the store's commands.

use std::collections::BTreeMap;

use coracle_api::{self as api, Span};
use coracle_app::App;
use coracle_app::resources::kv::successor;
use coracle_recipes::{self as recipes, counter, election, lock, queue, semaphore, topic};
use coracle_store::command::{Attach, Comparison, Condition, Delete, DeleteRange, Precondition, Put};
use coracle_store::{Key, Millis, Operation, ResourceType, Revision, SessionId, Value, limits};

use crate::handlers::keys::{check_key, lifetime};
use crate::handlers::shared::messages::own_trace;
use crate::handlers::topics::publish::stored_value;
use crate::handlers::{queues, topics};
use crate::request::guards::held_condition;
use crate::request::names;
use crate::response::problem::{HandlerResult, bad_body};

fn key_of(key: &api::Key) -> HandlerResult<Key> {
    checked_key(key, false)
}

fn checked_key(key: &api::Key, is_bounded: bool) -> HandlerResult<Key> {
    check_key(key.as_bytes(), is_bounded).map_err(|_| {
        let actual = key.as_bytes().len();
        bad_body(format!("a key must be 1 to {} bytes actual={actual}", limits::KEY_BYTES))
    })?;
    Ok(Key::new(ResourceType::KV, key.as_bytes()))
}

fn comparison_of(word: api::Comparison) -> Comparison {
    match word {
        api::Comparison::Equal => Comparison::Equal,
        api::Comparison::NotEqual => Comparison::NotEqual,
        api::Comparison::Less => Comparison::Less,
        api::Comparison::Greater => Comparison::Greater,
    }
}

pub fn condition(app: &App, compare: api::Compare) -> HandlerResult<Condition> {
    Ok(match compare {
        api::Compare::Key { key, condition } => key_condition(key_of(&key)?, Comparison::Equal, condition),
        api::Compare::Held { claim, token } => held_condition(app, &claim, token).map_err(bad_body)?,
        api::Compare::Session { session } => Condition::Alive(SessionId(session.value())),
        api::Compare::Counter { counter, is, value } => {
            let name = object_name(app, counter::NAME, &counter)?;
            recipes::Condition::Counter { name, comparison: comparison_of(is), than: value }.encode()
        }
    })
}

fn key_condition(key: Key, comparison: Comparison, condition: api::Condition) -> Condition {
    match condition {
        api::Condition::Is(word, of) => key_condition(key, comparison_of(word), *of),
        api::Condition::Exists(exists) => Condition::Exists { key, exists },
        api::Condition::CreateRevision(r) => Condition::CreateRevision { key, comparison, than: Revision(r) },
        api::Condition::ModRevision(r) => Condition::ModRevision { key, comparison, than: Revision(r) },
        api::Condition::Version(than) => Condition::Version { key, comparison, than },
        api::Condition::Value(bytes) => Condition::Value { key, comparison, than: Value::from(&*bytes) },
    }
}

/// Converts the operations of one branch.
pub fn operations(app: &App, list: Vec<api::TxnStep>) -> HandlerResult<Vec<Operation>> {
    list.into_iter().map(|one| operation(app, one)).collect()
}

fn operation(app: &App, step: api::TxnStep) -> HandlerResult<Operation> {
    let (operation, headers) = match step.operation {
        api::Operation::WithHeaders { operation, headers } => (*operation, headers),
        operation => (operation, BTreeMap::new()),
    };

    Ok(match operation {
        api::Operation::WithHeaders { .. } => return Err(bad_body("headers: must not be repeated")),
        api::Operation::AckSubscription { topic, subscription, receipt } => {
            ack_subscription(app, &topic, &subscription, &receipt)?.encode()
        }
        api::Operation::Get { key } => Operation::Get(key_of(&key)?),
        api::Operation::Put { key, value, session, keep_session } => {
            let (content_type, value) = stored_value(&value, app.config.max_value.0)?;
            let attach = attach(session, keep_session)?;
            let deadline = lifetime::deadline(step.expires_in, step.expires_at, &attach);
            let deadline = deadline.map_err(|(name, detail)| bad_body(format!("{name}: {detail}")))?;
            Operation::Put(Put {
                key: checked_key(&key, true)?,
                content_type,
                value,
                attach,
                precondition: Precondition::None,
                return_previous: false,
                deadline,
                keeps_value: None,
            })
        }
        api::Operation::Delete { key } => Operation::Delete(Delete {
            key: key_of(&key)?,
            precondition: Precondition::None,
            return_previous: false,
        }),
        api::Operation::DeletePrefix { prefix } => {
            let prefix = checked_key(&prefix, true)?;
            let end = successor(prefix.name()).map(|end| Key::new(ResourceType::KV, &end));
            Operation::DeleteRange(DeleteRange { start: prefix, end })
        }
        api::Operation::Release { holding, session, token } => {
            release(app, holding, SessionId(session.value()), token.map(Revision))?.encode()
        }
        api::Operation::Add { counter, delta, min, max } => {
            let counter = object_name(app, counter::NAME, &counter)?;
            check_counter_bounds([Some(delta), min, max])?;
            counter::add(&counter, delta, min, max).encode()
        }
        api::Operation::Send { queue, message } => send(app, &queue, message, headers)?.encode(),
        api::Operation::Ack { queue, receipt } => ack(app, &queue, &receipt)?.encode(),
        api::Operation::Publish { topic: name, value, message_key, ttl } => {
            let name = object_name(app, topic::NAME, &name)?;
            let (content_type, body) = stored_value(&value, app.config.max_value.0)?;
            topics::publish::check_headers(&headers)?;
            let draft = topics::publish::draft(message_key, ttl, headers, content_type, body);
            let publish = topic::Publish { topic: name, messages: vec![draft], expect_last_seq: None };
            recipes::Operation::Topic(topic::Operation::Publish(publish)).encode()
        }
    })
}

fn send(
    app: &App,
    name: &str,
    message: api::Outgoing,
    headers: BTreeMap<String, String>,
) -> HandlerResult<recipes::Operation> {
    let name = object_name(app, queue::NAME, name)?;
    let (content_type, value) = stored_value(&message.value, app.config.max_value.0)?;
    let message = queue::Message {
        value,
        content_type,
        priority: message.priority.unwrap_or(0),
        group: message.group.map(Into::into),
        delay: millis(message.delay.unwrap_or_default()),
        ttl: message.ttl.map(millis),
        dedup_id: message.dedup_id.map(Into::into),
        trace: own_trace(&headers),
        headers: queues::send::check_headers(headers)?,
        item: None,
    };

    let send = queue::Send {
        queue: name,
        messages: vec![message],
        attach: Attach::None,
        generation: None,
        replaces: None,
    };
    Ok(recipes::Operation::Queue(queue::Operation::Send(send)))
}

fn ack(app: &App, name: &str, receipt: &str) -> HandlerResult<recipes::Operation> {
    let name = object_name(app, queue::NAME, name)?;
    let receipts = vec![queues::receipt::parse_receipt(receipt).map_err(bad_body)?];
    let receipts = queue::Receipts { queue: name, receipts, all: true };
    Ok(recipes::Operation::Queue(queue::Operation::Ack(receipts)))
}

fn ack_subscription(
    app: &App,
    topic: &str,
    subscription: &str,
    receipt: &str,
) -> HandlerResult<recipes::Operation> {
    let subject = object_name(app, topic::NAME, topic)?;
    let name = names::part(app, topic::NAME, (&subject, subscription));
    let name = name.map_err(|detail| bad_body(format!("subscription: {detail}")))?;
    let receipt = topics::receipts::parse_receipt(receipt)
        .map_err(|_| bad_body("receipt: must be a receipt from a subscription delivery"))?;
    let name = topic::SubscriptionName { subject, name: name.into() };
    Ok(recipes::Operation::Topic(topic::Operation::Ack(name, receipt)))
}

fn attach(session: Option<api::SessionId>, keep_session: bool) -> HandlerResult<Attach> {
    match (session, keep_session) {
        (None, false) => Ok(Attach::None),
        (None, true) => Ok(Attach::Keep),
        (Some(session), false) => Ok(Attach::Session(SessionId(session.value()))),
        (Some(_), true) => Err(bad_body("session cannot be combined with keep_session")),
    }
}

fn check_counter_bounds(numbers: [Option<i64>; 3]) -> HandlerResult<()> {
    let least = counter::MIN;
    let most = counter::MAX;
    if numbers.into_iter().flatten().any(|number| !(least..=most).contains(&number)) {
        return Err(bad_body(format!("delta, min, max: must be integers min={least} max={most}")));
    }
    Ok(())
}

/// Builds the operation that releases `session`'s claim. With a `token`, it releases only that grant.
fn release(
    app: &App,
    holding: api::Holding,
    session: SessionId,
    token: Option<Revision>,
) -> HandlerResult<recipes::Operation> {
    Ok(match holding {
        api::Holding::Lock(name) => {
            let lock = object_name(app, lock::NAME, &name)?;
            let claim = lock::LockClaimRef { lock, session, token };
            recipes::Operation::Lock(lock::Operation::Release(claim))
        }
        api::Holding::Semaphore(name) => {
            let semaphore = object_name(app, semaphore::NAME, &name)?;
            let claim = semaphore::PermitClaimRef { semaphore, session, token };
            recipes::Operation::Semaphore(semaphore::Operation::Release(claim))
        }
        api::Holding::Election(name) => {
            let election = object_name(app, election::NAME, &name)?;
            let claim = election::CandidateRef { election, session, token };
            recipes::Operation::Election(election::Operation::Resign {
                candidate: claim,
                campaigns_again: false,
            })
        }
    })
}

fn object_name(app: &App, family: &str, name: &str) -> HandlerResult<Box<str>> {
    let what = family.trim_end_matches('s');
    names::object(app, family, name).map(Into::into).map_err(|detail| bad_body(format!("{what}: {detail}")))
}

fn millis(span: Span) -> Millis {
    Millis(span.as_millis())
}
