//! Computes the response size of a transaction without running it.
//!
//! From level 7 the state machine rejects a transaction that is over the limit. Below that level it has to apply every
//! entry, so the node that receives the request runs this check against its own state before it proposes.

use crate::command::reply::Rejection;
use crate::command::{Operation, Transaction};
use crate::etcd::ResponseBudget;
use crate::limits::TRANSACTION_RESPONSE_BYTES;
use crate::store::Store;

impl Store {
    /// Checks that neither branch would return more than [`TRANSACTION_RESPONSE_BYTES`] in the current state.
    ///
    /// # Errors
    /// [`Rejection::ResponseTooLarge`].
    pub fn check_response(&self, transaction: &Transaction) -> Result<(), Rejection> {
        for branch in [&transaction.then, &transaction.otherwise] {
            let mut budget = ResponseBudget::new(TRANSACTION_RESPONSE_BYTES);
            for (position, operation) in branch.iter().enumerate() {
                let Operation::Get(key) = operation else { continue };
                let written = branch[..position].iter().find_map(|earlier| match earlier {
                    Operation::Put(put) if put.key == *key => Some((&put.value, &put.content_type)),
                    _ => None,
                });
                let stored = || self.get(key).map(|record| (&record.value, &record.content_type));
                if let Some((value, content_type)) = written.or_else(stored) {
                    budget.charge_value(key, value, content_type)?;
                }
            }
        }
        Ok(())
    }
}
