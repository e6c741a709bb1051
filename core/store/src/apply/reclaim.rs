//! Gives a command that lacks space another try, after the program has removed data that nobody needs.
//!
//! The leader's timers normally remove such data in time. This covers the writes that arrive faster than the timers fire.

use super::apply_beside_command;
use crate::auth::Denial;
use crate::command::Command;
use crate::command::reply::{Rejection, Reply};
use crate::ids::Timestamp;
use crate::store::Store;

/// The most batches that one entry reclaims. They free enough for the largest write, even if they hold empty messages.
const MAX_BATCHES: usize = 16;

impl Store {
    pub(super) fn apply_with_reclaimed_space(&mut self, time: Timestamp, command: &[u8]) -> Reply {
        let rejected_bytes = self.state.rejected_bytes;
        let mut reply = self.apply_command(time, command);
        if !self.state.level.keeps_owed_messages() || !reply.result.as_ref().is_err_and(may_lack_space) {
            return reply;
        }
        let Ok(Command { principal, .. }) = Command::decode(command) else { return reply };

        for _ in 0..MAX_BATCHES {
            let Err(rejection) = &reply.result else { break };
            let Self { state, program } = self;
            let revision = state.revision;
            let live_bytes = state.keys.live_bytes;

            apply_beside_command(state, &**program, |txn| program.reclaim(txn, &principal, rejection));
            if state.revision == revision {
                break;
            }

            if state.keys.live_bytes < live_bytes {
                // The first attempt has not shown that the store is full.
                state.rejected_bytes = rejected_bytes;
                reply = self.apply_command(time, command);
            }
        }
        reply
    }
}

/// None of these rejections is stored for an idempotency key, so the command can run again.
fn may_lack_space(rejection: &Rejection) -> bool {
    match rejection {
        Rejection::Denied(denial) => matches!(**denial, Denial::LimitExceeded(..)),
        Rejection::QuotaExceeded { .. } | Rejection::Program(_) => true,
        _ => false,
    }
}
