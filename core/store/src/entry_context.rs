//! Defines [`EntryContext`]. Each module that applies a kind of action adds its own methods to it.

use crate::command::Principal;
use crate::program::Program;
use crate::txn::Txn;

/// The context in which one log entry is applied.
pub(crate) struct EntryContext<'a> {
    pub txn: Txn<'a>,
    pub program: &'a dyn Program,
    pub principal: &'a Principal,
    /// How many keys the ranges of a transaction may still delete.
    pub delete_budget: Option<usize>,
}
