//! Defines the interface through which the store runs recipes. The store does not know any specific recipe.

use std::sync::Arc;

use crate::accounts::AccountOf;
use crate::auth::{Authorizer, NameSet, RequiredPermission};
use crate::command::Principal;
use crate::command::reply::Rejection;
use crate::derived_timers::DeriveTimer;
use crate::feature_level::FeatureLevel;
use crate::ids::{Key, ResourceType, Timestamp};
use crate::invariants::BrokenInvariant;
use crate::mvcc::record::{Cause, Record};
use crate::txn::Txn;
use crate::view::View;

/// Returns the prefix that a key shares with the others of its group, if it is in one. See [`Program::key_group`].
pub type KeyGroup = fn(&Key) -> Option<&[u8]>;

/// See [`Program::has_messages`].
pub type HasMessages = fn(&[u8]) -> bool;

/// The recipes as the store sees them: pure functions that apply encoded operations to a transaction.
///
/// Every result must depend only on the arguments: no clock, no randomness, no iteration over hash maps. If `apply`
/// rejects an operation, the store rolls back its writes.
pub trait Program: Send + Sync + 'static {
    /// Runs one operation and returns its encoded outcome.
    ///
    /// # Errors
    /// The recipe's rejection, or [`Rejection::Malformed`] if the bytes are not an operation.
    fn apply(&self, txn: &mut Txn<'_>, principal: &Principal, operation: &[u8])
    -> Result<Vec<u8>, Rejection>;

    /// Rebuilds an outcome for a retry, if it was stored with [`Txn::store_outcome_as`]. Returns `None` for any other.
    fn complete_outcome(&self, view: View<'_>, stored: &[u8]) -> Option<Vec<u8>> {
        let _ = (view, stored);
        None
    }

    /// Returns the test for stored outcomes that contain messages. Backups and compactions remove those.
    fn has_messages(&self) -> HasMessages {
        |_| false
    }

    /// Evaluates a condition and returns `Ok` if it is true. For an `If-Held` guard, the rejection reaches the client.
    /// For a condition of a transaction, any rejection means false.
    ///
    /// # Errors
    /// The reason why the condition is false.
    fn check(&self, view: View<'_>, condition: &[u8]) -> Result<(), Rejection>;

    /// Checks the permissions that an operation needs. It is not called for administrators.
    ///
    /// # Errors
    /// The authorizer's rejection.
    fn authorize(&self, authorizer: Authorizer<'_>, operation: &[u8]) -> Result<(), Rejection> {
        let _ = operation;
        authorizer.require(RequiredPermission::admin())
    }

    /// Checks the permissions that a condition needs.
    ///
    /// # Errors
    /// The authorizer's rejection.
    fn authorize_condition(&self, authorizer: Authorizer<'_>, condition: &[u8]) -> Result<(), Rejection> {
        let _ = condition;
        authorizer.require(RequiredPermission::admin())
    }

    /// Returns the permission needed to keep holding a recipe's key that is attached to a session.
    fn permission_to_hold(&self, key: &Key) -> RequiredPermission {
        let _ = key;
        RequiredPermission::admin()
    }

    /// If `key` is a position in a wait queue: the objects that it waits for. Its requester needs `read` and `write` on
    /// all of them, see [`Txn::record_waiter`]. Otherwise the store deletes the key and calls [`Program::released`].
    fn awaited(&self, view: View<'_>, key: &Key) -> Option<Vec<NameSet>> {
        let _ = (view, key);
        None
    }

    /// Grants freed resources to the next waiters. The store calls this after it has removed the recipe keys of all
    /// sessions that end in this entry, so that nothing is granted to one of those sessions.
    fn released(&self, txn: &mut Txn<'_>, gone: &[(Key, Arc<Record>)], cause: Cause);

    /// Converts what was stored up to the feature level `before`. It is called when the level has risen, and when a
    /// restored cluster begins, so there may be nothing to convert.
    fn upgrade(&self, txn: &mut Txn<'_>, before: FeatureLevel) {
        let _ = (txn, before);
    }

    /// Called when a role has changed, or authentication was turned on or off.
    fn roles_changed(&self, txn: &mut Txn<'_>) {
        let _ = txn;
    }

    /// Does one bounded batch of work towards removing data that nobody needs, if a command of `principal` was rejected
    /// for lack of space. It must write nothing if it has nothing left to do. The store then runs the command again.
    fn reclaim(&self, txn: &mut Txn<'_>, principal: &Principal, rejection: &Rejection) {
        let _ = (txn, principal, rejection);
    }

    /// Called when an epoch has begun and the old sessions have ended. Reclaims everything that was handed out without
    /// a session, with no batch limit.
    fn restored(&self, txn: &mut Txn<'_>) {
        let _ = txn;
    }

    /// Runs one bounded batch of the work that is due by [`Txn::now`]. It is called for [`crate::Action::Advance`],
    /// which the leader proposes once its clock has passed [`Program::due`].
    fn advance(&self, txn: &mut Txn<'_>) {
        let _ = txn;
    }

    /// Returns when `advance` next has work to do, or `None` if no timer is set.
    fn due(&self, view: View<'_>) -> Option<Timestamp> {
        let _ = view;
        None
    }

    /// Returns the rule by which records imply timers. The store indexes those for [`View::derived_timers`].
    fn derived_timer(&self) -> DeriveTimer {
        |_, _| None
    }

    /// Returns the rule by which records count towards accounts. The store sums those for [`View::account_bytes`].
    fn account_of(&self) -> AccountOf {
        |_, _| None
    }

    /// Returns the rule that groups the keys that are written in bulk, such as the bodies of one queue's messages. The
    /// history archive indexes a group by ranges, so reading one of its keys costs a little more.
    fn key_group(&self) -> KeyGroup {
        |_| None
    }

    /// Returns whether a key represents something that has ended, and only remains to be cleaned up.
    fn has_ended(&self, view: View<'_>, key: &Key) -> bool {
        let _ = (view, key);
        false
    }

    /// Returns whether an operation only frees resources (release, acknowledge, delete). Such operations are still
    /// accepted when a node is overloaded or its disk is full.
    fn drains(&self, operation: &[u8]) -> bool {
        let _ = operation;
        false
    }

    /// Returns the resource types that a backlog of messages fills. Plain keys can then use the quota's reserve.
    fn message_types(&self) -> &'static [ResourceType] {
        &[]
    }

    /// Recomputes the program's counts, indexes and timers, for [`crate::Store::check_invariants`].
    ///
    /// # Errors
    /// The first value that differs from the stored one.
    fn check_invariants(&self, view: View<'_>) -> Result<(), BrokenInvariant> {
        let _ = view;
        Ok(())
    }
}

/// A program without recipes, which rejects every operation. The store's own tests use it.
pub struct NoProgram;

impl Program for NoProgram {
    fn apply(&self, _: &mut Txn<'_>, _: &Principal, _: &[u8]) -> Result<Vec<u8>, Rejection> {
        Err(Rejection::Malformed)
    }

    fn check(&self, _: View<'_>, _: &[u8]) -> Result<(), Rejection> {
        Err(Rejection::Malformed)
    }

    fn released(&self, _: &mut Txn<'_>, _: &[(Key, Arc<Record>)], _: Cause) {}
}
