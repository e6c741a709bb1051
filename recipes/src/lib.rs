//! The recipes (locks, queues, topics and the others), implemented as deterministic functions over a store transaction.
//! Each recipe is one module.
//!
//! A recipe defines `NAME` (its segment in API paths), `RESOURCE_TYPE` (the first byte of its keys), the types
//! `Operation`, `Outcome` and `Rejection`, and six functions:
//!
//! - `apply` applies one operation.
//! - `on_sessions_ended` reacts to the end of sessions, for example by granting a lock to the next waiter.
//! - `on_timer` runs when one of the recipe's [timers](shared::timer) fires.
//! - `drains` returns whether an operation only frees resources, which is allowed even when the store is full.
//! - `describe` turns a store event into a readable description.
//! - `selection` returns the keys to watch for one object.
//!
//! To add a recipe, write its module, add a line to the `recipes!` list, and state in [`auth`] which permissions its
//! operations require.

#![deny(clippy::disallowed_types, clippy::disallowed_methods)]

pub mod auth;
pub mod barrier;
mod condition;
pub mod counter;
pub mod election;
mod epoch;
pub mod etcd_v2;
mod event_detail;
pub mod exists;
pub mod fence;
pub mod group;
mod invariants;
pub mod latch;
pub mod lock;
pub mod losses;
mod message_keys;
pub mod queue;
pub mod rate;
pub mod schedule;
pub mod semaphore;
pub mod service;
mod shared;
mod stored_outcome;
pub mod survey;
pub mod topic;
mod wait_queue;

use std::ops::Range;
use std::sync::Arc;

use coracle_store::auth::{Authorizer, NameSet, RequiredPermission};
use coracle_store::invariants::BrokenInvariant;
use coracle_store::{
    Cause, Event, FeatureLevel, Key, Principal, Record, Rejection as StoreRejection, ResourceType, Revision,
    Selection, SessionId, Timestamp, Txn, Value, View,
};
use minicbor::{Decode, Encode};

use wait_queue::WaitQueue;

pub use condition::Condition;
pub use event_detail::{EventCause, EventDetails, event_details};
pub use shared::claim_state::ClaimState;
pub use shared::declared_members::MAX_MEMBERS as MAX_DECLARED_MEMBERS;
pub use shared::idle_ttl::TTL_RANGE_MS as IDLE_TTL_RANGE_MS;
pub use shared::incremental::{DeletedBatch, NamePrefix};
pub use wait_queue::{ClaimTerms, Hold, WaitQueuePosition, break_reason};

/// The reason of a dead letter whose TTL or retention would have ended before its next delivery.
const DELAYED_PAST_EXPIRY: &str = "delayed_past_expiry";

/// Generates, from the list of recipes, the combined operation, outcome and rejection types and the dispatch functions.
macro_rules! recipes {
    ($($number:tt $Recipe:ident $module:ident;)*) => {
        /// An operation of any recipe.
        #[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
        pub enum Operation {
            $(#[n($number)] $Recipe(#[n(0)] $module::Operation),)*
            #[n(64)]
            Dismiss(#[n(0)] losses::Dismiss),
        }

        /// The outcome of an operation of any recipe.
        #[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
        pub enum Outcome {
            $(#[n($number)] $Recipe(#[n(0)] $module::Outcome),)*
            #[n(64)]
            Dismissed(#[n(0)] losses::Dismissed),
        }

        /// A rejection (a deterministic error) of any recipe.
        #[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
        pub enum Rejection {
            $(#[n($number)] $Recipe(#[n(0)] $module::Rejection),)*
        }

        $(impl From<$module::Operation> for Operation {
            fn from(operation: $module::Operation) -> Self {
                Self::$Recipe(operation)
            }
        }

        impl RecipeOperation for $module::Operation {
            type Outcome = $module::Outcome;

            fn outcome(outcome: Outcome) -> Option<Self::Outcome> {
                match outcome {
                    Outcome::$Recipe(outcome) => Some(outcome),
                    _ => None,
                }
            }
        })*

        $(impl From<$module::Rejection> for StoreRejection {
            fn from(rejection: $module::Rejection) -> Self {
                StoreRejection::Program(encoded(Rejection::$Recipe(rejection)).into())
            }
        })*

        fn apply(txn: &mut Txn<'_>, who: &Principal, operation: Operation) -> Result<Outcome, StoreRejection> {
            match operation {
                $(Operation::$Recipe(operation) => $module::apply(txn, who, operation).map(Outcome::$Recipe),)*
                Operation::Dismiss(operation) => losses::dismiss(txn, &operation).map(Outcome::Dismissed),
            }
        }

        fn on_sessions_ended(txn: &mut Txn<'_>, gone: &[(Key, Arc<Record>)], cause: Cause) {
            $($module::on_sessions_ended(txn, &of_resource_type(gone, $module::RESOURCE_TYPE), cause);)*
        }

        fn on_timer(txn: &mut Txn<'_>, resource_type: ResourceType, what: &[u8]) {
            match resource_type {
                $($module::RESOURCE_TYPE => $module::on_timer(txn, what),)*
                losses::RESOURCE_TYPE => losses::on_timer(txn),
                _ => {}
            }
        }

        fn drains(operation: &Operation) -> bool {
            match operation {
                $(Operation::$Recipe(operation) => $module::drains(operation),)*
                Operation::Dismiss(_) => true,
            }
        }

        /// Describes an event on a recipe's key. Returns `None` for internal keys, such as the counts of a wait queue,
        /// and for the store's own resource types.
        #[must_use]
        pub fn describe(event: &Event) -> Option<EventDescription> {
            match event.key.resource_type() {
                $($module::RESOURCE_TYPE => $module::describe(event),)*
                _ => None,
            }
        }

        /// Returns the name of a resource type. For types that have an API path, this is the path segment.
        #[must_use]
        pub fn resource_type_name(resource_type: ResourceType) -> &'static str {
            match resource_type {
                ResourceType::KV => "kv",
                ResourceType::SESSION => "sessions",
                ResourceType::AUTH => "auth",
                ResourceType::WAITERS => "waiters",
                ResourceType::VERSIONS => "versions",
                ResourceType::CLUSTER => "cluster",
                auth::SUBSCRIPTIONS => "subscriptions",
                shared::timer::RESOURCE_TYPE => "timers",
                lock::nesting::RESOURCE_TYPE => "nested_locks",
                losses::RESOURCE_TYPE => "losses",
                $($module::RESOURCE_TYPE => $module::NAME,)*
                _ => "other",
            }
        }

        /// Returns the resource type of the recipe with this name.
        #[must_use]
        pub fn resource_type_by_name(name: &str) -> Option<ResourceType> {
            match name {
                $($module::NAME => Some($module::RESOURCE_TYPE),)*
                _ => None,
            }
        }

        /// The names of all recipes, as they appear in API paths.
        pub const RECIPE_NAMES: &[&str] = &[$($module::NAME),*];

        /// Returns the keys to watch for any change to an object, such as `("locks", "deploy")`, or `None` for an
        /// unknown resource type. An empty name selects all objects of the type.
        #[must_use]
        pub fn selection(resource_type: &str, name: &str) -> Option<Selection> {
            match resource_type {
                $($module::NAME if name.is_empty() => Some(Selection::Prefix(vec![$module::RESOURCE_TYPE.0])),
                $module::NAME => Some($module::selection(name)),)*
                _ => None,
            }
        }
    };
}

// The numbers are part of the log and disk format. A new recipe takes the next one, and none is ever reused.
recipes! {
    0 Lock lock;
    1 Semaphore semaphore;
    2 Election election;
    3 Queue queue;
    4 Topic topic;
    5 Service service;
    6 Barrier barrier;
    7 Latch latch;
    8 Counter counter;
    9 Group group;
    10 Fence fence;
    11 V2 etcd_v2;
    12 Rate rate;
    13 Schedule schedule;
}

/// Returns the keys to watch for all objects of a resource type whose names start with `prefix`.
#[must_use]
pub fn prefix_selection(resource_type: ResourceType, prefix: &str) -> Selection {
    Selection::Prefix([&[resource_type.0], &*shared::names::encode_prefix(prefix)].concat())
}

/// Returns the name of the object that a recipe's key belongs to, also if the key is internal. Returns `None` for keys
/// that belong to no object, and for etcd v2 keys, whose path only [`describe`] knows.
#[must_use]
pub fn object_name(key: &Key) -> Option<String> {
    let resource_type = key.resource_type();
    if resource_type == etcd_v2::RESOURCE_TYPE
        || resource_type_by_name(resource_type_name(resource_type)).is_none()
    {
        return None;
    }
    shared::names::split(key.name()).map(|(name, _)| name).filter(|name| !name.is_empty())
}

/// Returns whether a key was deleted in bulk and still awaits cleanup. Readers must treat such a key as absent.
#[must_use]
pub fn is_logically_deleted(view: View<'_>, key: &Key) -> bool {
    match key.resource_type() {
        lock::RESOURCE_TYPE => WaitQueue::<lock::Mode>::is_logically_deleted(view, key),
        semaphore::RESOURCE_TYPE => WaitQueue::<semaphore::Permits>::is_logically_deleted(view, key),
        barrier::RESOURCE_TYPE => barrier::is_logically_deleted(view, key),
        queue::RESOURCE_TYPE => queue::is_logically_deleted(view, key),
        topic::RESOURCE_TYPE => topic::is_logically_deleted(view, key),
        _ => false,
    }
}

/// Links the operation type of one recipe to its outcome type.
pub trait RecipeOperation: Into<Operation> {
    type Outcome: std::fmt::Debug;

    /// Extracts this recipe's outcome. Returns `None` if the outcome belongs to another recipe.
    fn outcome(outcome: Outcome) -> Option<Self::Outcome>;
}

impl Operation {
    /// # Errors
    /// Fails if the bytes are not an operation that this version knows.
    pub fn decode(bytes: &[u8]) -> Result<Self, minicbor::decode::Error> {
        minicbor::decode(bytes)
    }

    /// Wraps the operation as a store operation.
    #[must_use]
    pub fn encode(&self) -> coracle_store::Operation {
        coracle_store::Operation::Program(encoded(self).into())
    }
}

impl Outcome {
    /// # Errors
    /// Fails if the bytes are not an outcome that this version knows.
    pub fn decode(bytes: &[u8]) -> Result<Self, minicbor::decode::Error> {
        minicbor::decode(bytes)
    }

    /// Wraps the outcome as a store outcome.
    #[must_use]
    pub fn encode(&self) -> coracle_store::Outcome {
        coracle_store::Outcome::Program(encoded(self).into())
    }
}

impl Rejection {
    /// # Errors
    /// Fails if the bytes are not a rejection that this version knows.
    pub fn decode(bytes: &[u8]) -> Result<Self, minicbor::decode::Error> {
        minicbor::decode(bytes)
    }
}

/// Computes the wait queue positions of many waiters in one pass. Waiters must be visited in key order.
///
/// This relies on the key layout: after the object's name and the tag byte, waiter keys sort in grant order.
#[derive(Debug, Clone, Default)]
pub struct PositionScanner {
    /// The last key that was counted.
    last_key: Option<Key>,
    /// The number of keys counted so far in that key's wait queue.
    ahead: u64,
}

impl PositionScanner {
    /// Returns a waiter's position in its wait queue, where 1 is next. Each key scanned is subtracted from `rows`.
    /// Returns `None` if `rows` is used up first; call again to continue.
    pub fn position(&mut self, view: View<'_>, key: &Key, rows: &mut usize) -> Option<u64> {
        let Some((_, [_, rest @ ..])) = shared::names::split(key.name()) else { return Some(1) };
        let line = Key::new(key.resource_type(), &key.name()[..key.name().len() - rest.len()]);
        let passed = self.last_key.take().filter(|passed| passed.as_bytes().starts_with(line.as_bytes()));
        if passed.is_none() {
            self.ahead = 0;
        }

        let start = passed.as_ref().unwrap_or(&line);
        let others =
            view.seek(start).map(|(other, _)| other).skip_while(|other| passed.as_ref() == Some(*other));
        let mut last = None;
        let most = *rows;
        for other in others.take_while(|other| *other < key).take(most) {
            last = Some(other);
            *rows -= 1;
        }

        self.ahead += (most - *rows) as u64;
        self.last_key = last.cloned().or(passed);
        (*rows > 0).then_some(self.ahead + 1)
    }
}

/// The program that a Coracle node's store runs: it dispatches to all recipes.
pub struct Recipes;

impl coracle_store::Program for Recipes {
    fn apply(
        &self,
        txn: &mut Txn<'_>,
        principal: &Principal,
        operation: &[u8],
    ) -> Result<Vec<u8>, StoreRejection> {
        let operation = minicbor::decode(operation).map_err(|_| StoreRejection::Malformed)?;
        epoch::check(txn.view(), &operation)?;
        apply(txn, principal, operation)
            .map(encoded)
            .map_err(|rejection| auth::redact_rejection(txn.view(), principal, rejection))
    }

    fn has_messages(&self) -> coracle_store::HasMessages {
        stored_outcome::has_messages
    }

    fn complete_outcome(&self, view: View<'_>, stored: &[u8]) -> Option<Vec<u8>> {
        stored_outcome::complete(view, stored).map(encoded)
    }

    fn authorize(&self, authorizer: Authorizer<'_>, operation: &[u8]) -> Result<(), StoreRejection> {
        auth::authorize_operation(
            authorizer,
            &minicbor::decode(operation).map_err(|_| StoreRejection::Malformed)?,
        )
    }

    fn authorize_condition(
        &self,
        authorizer: Authorizer<'_>,
        condition: &[u8],
    ) -> Result<(), StoreRejection> {
        auth::authorize_condition(
            authorizer,
            &minicbor::decode(condition).map_err(|_| StoreRejection::Malformed)?,
        )
    }

    fn permission_to_hold(&self, key: &Key) -> RequiredPermission {
        auth::required_to_hold(key)
    }

    fn awaited(&self, view: View<'_>, key: &Key) -> Option<Vec<NameSet>> {
        auth::awaited_objects(view, key)
    }

    fn check(&self, view: View<'_>, condition: &[u8]) -> Result<(), StoreRejection> {
        let condition = minicbor::decode(condition).map_err(|_| StoreRejection::Malformed)?;
        if let Condition::LockHeld(_, token)
        | Condition::PermitsHeld(_, token)
        | Condition::IsLeader(_, token) = condition
        {
            epoch::check_token(view, token)?;
        }

        match condition {
            Condition::LockHeld(name, token) => lock::check(view, &name, token),
            Condition::LockTokensUpTo(name, token) => lock::check_tokens_up_to(view, &name, token),
            Condition::PermitsHeld(name, token) => semaphore::check(view, &name, token),
            Condition::IsLeader(name, token) => election::check(view, &name, token),
            Condition::Counter { name, comparison, than } => counter::check(view, &name, comparison, than),
            Condition::Exists { resource_type, name } if exists::object(view, &resource_type, &name) => {
                Ok(())
            }
            Condition::Exists { .. } => Err(lock::Rejection::Gone.into()),
            Condition::Unchanged(key, expected) => {
                let actual = view.get(&key).map_or(Revision(0), |record| record.mod_revision);
                if actual == expected { Ok(()) } else { Err(StoreRejection::RevisionMismatch(key, actual)) }
            }
        }
    }

    fn released(&self, txn: &mut Txn<'_>, gone: &[(Key, Arc<Record>)], cause: Cause) {
        on_sessions_ended(txn, gone, cause);
    }

    fn restored(&self, txn: &mut Txn<'_>) {
        barrier::on_restore(txn);
        queue::on_restore(txn);
        topic::on_restore(txn);
    }

    fn upgrade(&self, txn: &mut Txn<'_>, before: FeatureLevel) {
        topic::upgrade(txn, before);
    }

    fn roles_changed(&self, txn: &mut Txn<'_>) {
        topic::forwarding::on_roles_changed(txn);
    }

    fn reclaim(&self, txn: &mut Txn<'_>, principal: &Principal, rejection: &StoreRejection) {
        topic::shortage::reclaim(txn, principal, rejection);
    }

    fn advance(&self, txn: &mut Txn<'_>) {
        shared::timer::fire_due(txn, timer_owner, on_timer);
        topic::forwarding::advance(txn);
        topic::shortage::advance(txn);
    }

    fn due(&self, view: View<'_>) -> Option<Timestamp> {
        [shared::timer::next(view), topic::forwarding::due(view), topic::shortage::due(view)]
            .into_iter()
            .flatten()
            .min()
    }

    fn derived_timer(&self) -> coracle_store::DeriveTimer {
        message_keys::derived_timer
    }

    fn account_of(&self) -> coracle_store::AccountOf {
        message_keys::account_of
    }

    fn key_group(&self) -> coracle_store::KeyGroup {
        message_keys::group
    }

    fn has_ended(&self, view: View<'_>, key: &Key) -> bool {
        is_logically_deleted(view, key)
    }

    fn drains(&self, operation: &[u8]) -> bool {
        minicbor::decode(operation).is_ok_and(|operation| drains(&operation))
    }

    fn message_types(&self) -> &'static [ResourceType] {
        &[queue::RESOURCE_TYPE, topic::RESOURCE_TYPE, shared::timer::RESOURCE_TYPE, losses::RESOURCE_TYPE]
    }

    fn check_invariants(&self, view: View<'_>) -> Result<(), BrokenInvariant> {
        invariants::check(view)
    }
}

/// A readable description of a recipe's event. Used for `/v1/events` and to list what a session holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventDescription {
    /// The resource type, such as `locks`.
    pub family: &'static str,
    /// What happened, such as `acquired`, `waiting` or `released`.
    pub op: &'static str,
    /// The name of the object, such as the lock's name.
    pub name: String,
    /// The affected part of the object, if it has named parts: a message, an instance or a member.
    pub item: Option<String>,
    pub session: Option<SessionId>,
    pub token: Option<Revision>,
}

/// See [`shared::timer::OwnerOf`].
fn timer_owner(recipe: ResourceType, what: &[u8]) -> Range<usize> {
    match recipe {
        topic::RESOURCE_TYPE => topic::timer_owner(what),
        // These payloads do not start with an encoded name, so the whole recipe takes one turn.
        rate::RESOURCE_TYPE | etcd_v2::RESOURCE_TYPE => 0..0,
        _ => 0..shared::names::encoded_length(what).unwrap_or(0),
    }
}

fn of_resource_type(gone: &[(Key, Arc<Record>)], resource_type: ResourceType) -> Vec<&(Key, Arc<Record>)> {
    gone.iter().filter(|(key, _)| key.resource_type() == resource_type).collect()
}

fn encoded(value: impl Encode<()>) -> Vec<u8> {
    // Most values fit into 128 bytes. Growing from an empty vector would reallocate four times.
    let mut bytes = Vec::with_capacity(128);
    coracle_store::cbor::append(value, &mut bytes);
    bytes
}

/// Encodes the value of a key.
fn encode_value(value: &impl Encode<()>) -> Value {
    // The buffer is freed at once, so it can be large enough for most messages.
    let mut bytes = Vec::with_capacity(1024);
    coracle_store::cbor::append(value, &mut bytes);
    bytes.into()
}

/// Rejects a length or number that is outside `least..=most`. `what` names it in the rejection.
fn check_bounds(what: &str, actual: usize, least: usize, most: usize) -> Result<(), StoreRejection> {
    if (least..=most).contains(&actual) {
        return Ok(());
    }
    Err(StoreRejection::OutOfBounds {
        what: what.into(),
        limit: actual.clamp(least, most) as u64,
        actual: actual as u64,
    })
}
