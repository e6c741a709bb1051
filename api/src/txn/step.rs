//! The successors of [`Txn`] and [`Operation`], which can give a written key a deadline.

use serde::{Deserialize, Serialize};

use super::operation::OperationWire;
use super::{Compare, Operation, Txn};
use crate::{Instant, Span};

/// An atomic transaction. If all comparisons in `if` are true, the operations in `then` run. Otherwise those in `else`
/// run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Txn"))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TxnSpec {
    /// The comparisons that select the branch.
    #[serde(rename = "if", default)]
    pub compares: Vec<Compare>,
    /// The operations to run if all comparisons are true.
    #[serde(rename = "then", default)]
    pub then: Vec<TxnStep>,
    /// The operations to run if any comparison is false.
    #[serde(rename = "else", default)]
    pub otherwise: Vec<TxnStep>,
}

impl From<Txn> for TxnSpec {
    fn from(Txn { compares, then, otherwise }: Txn) -> Self {
        let steps = |operations: Vec<Operation>| operations.into_iter().map(TxnStep::from).collect();
        Self { compares, then: steps(then), otherwise: steps(otherwise) }
    }
}

/// One operation of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Operation"))]
#[cfg_attr(feature = "schema", schemars(extend("examples" = [{"op": "get", "key": "a"}])))]
#[serde(into = "OperationWire", try_from = "OperationWire")]
#[non_exhaustive]
pub struct TxnStep {
    pub operation: Operation,
    /// For a put: delete the key after this time, from a second to 100 years.
    pub expires_in: Option<Span>,
    /// For a put: delete the key at this time, which must be in the future.
    pub expires_at: Option<Instant>,
}

impl From<Operation> for TxnStep {
    fn from(operation: Operation) -> Self {
        Self { operation, expires_in: None, expires_at: None }
    }
}

impl From<TxnStep> for OperationWire {
    fn from(step: TxnStep) -> Self {
        let mut wire = Self::from(step.operation);
        wire.expires_in = step.expires_in;
        wire.expires_at = step.expires_at;
        wire
    }
}

impl TryFrom<OperationWire> for TxnStep {
    type Error = String;

    fn try_from(mut wire: OperationWire) -> Result<Self, String> {
        // Any other operation keeps these fields, and is then rejected for them.
        let (expires_in, expires_at) =
            if wire.op == "put" { (wire.expires_in.take(), wire.expires_at.take()) } else { (None, None) };
        Ok(Self { operation: wire.try_into()?, expires_in, expires_at })
    }
}
