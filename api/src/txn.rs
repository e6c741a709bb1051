//! Request and response bodies for transactions: comparisons, operations and their results.
//!
//! In JSON, each comparison or operation is one flat object whose allowed fields depend on its type. Unknown, missing
//! and inapplicable fields are errors.

mod compare;
mod operation;
mod result;
mod step;

use std::collections::BTreeMap;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

pub use compare::{Compare, Comparison, Condition};
pub use operation::{Holding, Operation, Outgoing};
pub use result::OperationResult;
pub use step::{TxnSpec, TxnStep};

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
    /// Returns a warning if an operation in a transaction's JSON has an optional field that is `null`. It counts as
    /// omitted, but tools such as `jq` write `null` for a value that is missing by mistake.
    #[must_use]
    pub fn warning(json: &[u8]) -> Option<String> {
        type Fields = BTreeMap<String, Option<IgnoredAny>>;
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Branches {
            then: Vec<Fields>,
            #[serde(rename = "else")]
            otherwise: Vec<Fields>,
        }

        let json = str::from_utf8(json).ok().filter(|json| json.contains("null"))?;
        let Branches { then, otherwise } = serde_json::from_str(json).ok()?;
        let mut fields = then.into_iter().chain(otherwise).flatten();
        let (name, _) = fields.find(|(name, value)| value.is_none() && name != "value")?;
        let effect = if name == "delta" { "adds 1" } else { "counts as omitted" };
        Some(format!("{name} is null, which {effect}: give a value, or omit the field"))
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
