//! Classifies the commands that only free resources. Overload, a full disk and write rates do not reject them.

use super::{Action, Operation};
use crate::program::Program;
use crate::store::Store;
use crate::versions::VersionCommand;

impl Store {
    /// Returns whether an action only frees resources. See [`Program::drains`].
    #[must_use]
    pub fn drains(&self, action: &Action) -> bool {
        action.drains_with(&|operation| operation.drains(&*self.program))
    }
}

impl Action {
    /// Returns whether the action only frees resources, given which of its operations do.
    pub(crate) fn drains_with(&self, drains: &dyn Fn(&Operation) -> bool) -> bool {
        match self.unwrapped() {
            // Auth changes count too: an operator must be able to gain access to free space, and to revoke the access
            // of a client that fills it. A repeated receive uses a no-op to take over its messages, and a membership
            // change uses one to be authorized.
            Self::Noop
            | Self::Expire(_)
            | Self::Compact(_)
            | Self::Advance
            | Self::CorrectClocks(_)
            | Self::Cleanup(_)
            | Self::Auth(_) => true,
            Self::MarkSuspect(..)
            | Self::CountDown(_)
            | Self::Combined(_)
            | Self::Configure(_)
            | Self::RaiseLevel(_)
            | Self::SetIncarnation(_)
            | Self::BeginEpoch(_)
            | Self::WithComment(..)
            | Self::WithCredential(..) => false,
            Self::Versions(command) => {
                matches!(**command, VersionCommand::DeletePolicy(_) | VersionCommand::Purge { .. })
            }
            Self::One(operation) => drains(operation),
            Self::Transaction(transaction) => {
                let mut operations = transaction.then.iter().chain(&transaction.otherwise);
                operations.all(|operation| matches!(operation, Operation::Get(_)) || drains(operation))
            }
            Self::Etcd(command) => command.drains(),
            Self::Claim(claim) => claim.operation.as_ref().is_none_or(drains),
        }
    }
}

impl Operation {
    pub(crate) fn drains(&self, program: &dyn Program) -> bool {
        match self {
            Self::Delete(_) | Self::DeleteRange(_) | Self::CloseSession(_) => true,
            Self::Program(encoded) => program.drains(encoded),
            Self::Etcd(transaction) => transaction.drains(),
            Self::Put(_) | Self::Append(_) | Self::Get(_) | Self::OpenSession(_) | Self::UpdateSession(_) => {
                false
            }
        }
    }
}
