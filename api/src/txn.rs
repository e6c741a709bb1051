//! Request and response bodies for transactions: comparisons, operations and their results.
//!
//! In JSON, each comparison or operation is one flat object whose allowed fields depend on its type. Unknown, missing
//! and inapplicable fields are errors.

mod compare;
mod operation;
mod result;

use serde::{Deserialize, Serialize};

pub use compare::{Compare, Comparison, Condition};
pub use operation::{Holding, Operation, Outgoing};
pub use result::OperationResult;

/// An atomic transaction. If all comparisons in `if` are true, the operations in `then` run. Otherwise those in `else`
/// run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[doc(alias = "transaction")]
pub struct Txn {
    /// The comparisons that select the branch.
    #[serde(rename = "if", default)]
    pub compares: Vec<Compare>,
    /// The operations to run if all comparisons are true.
    #[serde(rename = "then", default)]
    pub then: Vec<Operation>,
    /// The operations to run if any comparison is false.
    #[serde(rename = "else", default)]
    pub otherwise: Vec<Operation>,
}

impl Txn {
    /// Returns a warning if `json`, from which this transaction was parsed, has `"delta":null`. That adds 1, but tools
    /// such as `jq` write `null` for a value that is missing by mistake.
    #[must_use]
    pub fn warning(&self, json: &[u8]) -> Option<&'static str> {
        #[derive(Deserialize)]
        struct Branches {
            #[serde(default)]
            then: Vec<Amount>,
            #[serde(default, rename = "else")]
            otherwise: Vec<Amount>,
        }
        #[derive(Deserialize)]
        struct Amount {
            op: String,
            #[serde(default = "omitted")]
            delta: Option<i64>,
        }
        #[allow(clippy::unnecessary_wraps, reason = "it distinguishes an omitted field from null")]
        fn omitted() -> Option<i64> {
            Some(1)
        }

        self.then.iter().chain(&self.otherwise).find(|it| matches!(it, Operation::Add { delta: 1, .. }))?;
        let Branches { then, otherwise } = serde_json::from_slice(json).ok()?;
        let has_null = then.iter().chain(&otherwise).any(|it| it.op == "add" && it.delta.is_none());
        has_null.then_some("delta is null, which adds 1: give a number, or omit the field")
    }
}

/// Response to a transaction. A false comparison is not an error: `succeeded` is false, and `results` are those of the
/// `else` branch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TxnResult {
    /// Whether all comparisons were true.
    pub succeeded: bool,
    /// The revision at which the request was applied or read.
    pub revision: u64,
    /// One result per executed operation, in order.
    pub results: Vec<OperationResult>,
}
