//! Generates the commands and fields that feature level 7 added.

use coracle_recipes::{Condition, Operation as RecipeOperation, queue};
use coracle_store::auth::{AuthChange, Digest, Privilege};
use coracle_store::command::Precondition;
use coracle_store::{
    Action, Attach, Command, Epoch, Incarnation, Millis, Operation, Principal, Revision, Timestamp,
};

use super::{Generator, ROLES, command};
use crate::driver::message;

impl Generator {
    /// Issues a recorded command, sometimes with a new field, and sometimes followed by new commands.
    pub(super) fn issue_with_level_7(&mut self, time: Timestamp, mut recorded: Command) {
        if let Action::One(Operation::Program(bytes)) = &recorded.action
            && let Ok(RecipeOperation::Queue(queue::Operation::Receive(mut receive))) =
                RecipeOperation::decode(bytes)
        {
            receive.owner = self.chance(50).then(|| self.pick(&["w1", "w2", "w3", ""]).into());
            recorded.action = queue_action(queue::Operation::Receive(receive));
        }
        if self.chance(10) {
            let token = Revision(self.below(self.store.revision().0 + 1));
            recorded.guards.push(Condition::LockTokensUpTo(self.pick(&["a", "b"]).into(), token).encode());
        }
        self.issue(time, recorded);
        let action = match self.below(50) {
            0..=14 => Action::Auth(vec![self.self_service()]),
            15 => {
                let mut role = self.role();
                role.rules.push(self.pick(&Privilege::ALL).permission().into());
                Action::Auth(vec![AuthChange::Role {
                    name: self.pick(&ROLES).into(),
                    role,
                    precondition: Precondition::None,
                }])
            }
            16 => Action::SetIncarnation(Incarnation(self.below(1_000))),
            17 => Action::BeginEpoch(Epoch(self.below(3))),
            18 | 19 => Action::Compact(self.revision()),
            20 => self.redrive(time),
            _ => return,
        };
        self.issue(time, command(Principal::cluster(), action));
    }

    fn secret(&mut self) -> Digest {
        [self.byte(4); 32].into()
    }

    fn self_service(&mut self) -> AuthChange {
        let label = self.pick(&["laptop", "phone"]).into();
        let span = self.ttl().unwrap_or(Millis(60_000));
        match self.below(4) {
            0 => AuthChange::IssueOwn { label, digest: self.secret(), ttl: span },
            1 => AuthChange::RevokeOwn(label),
            _ => AuthChange::Rotate { current: self.secret(), new: self.secret(), overlap: span },
        }
    }

    /// Makes a dead letter by overflowing a queue, and returns its redrive. The second ID may not exist.
    fn redrive(&mut self, time: Timestamp) -> Action {
        let overflow = queue::Overflow::DropOldest;
        let config = queue::Config { max_length: Some(1), overflow, ..queue::Config::default() };
        let send = queue::Send {
            queue: "short".into(),
            messages: vec![message()],
            attach: Attach::None,
            generation: None,
            replaces: None,
        };
        let send = queue::Operation::Send(send);
        for operation in [queue::Operation::Configure("short".into(), Some(config)), send.clone(), send] {
            self.apply(time, &command(Principal::cluster(), queue_action(operation)));
        }
        let ids = [0, 1].map(|number| queue::MessageId { revision: self.store.revision(), number });
        let destination = self.chance(70).then(|| "other".into());
        queue_action(queue::Operation::RedriveIds { queue: "short".into(), to: destination, ids: ids.into() })
    }
}

fn queue_action(operation: queue::Operation) -> Action {
    Action::One(RecipeOperation::Queue(operation).encode())
}
