//! Explains why a message has not been delivered.

use coracle_store::View;

use super::flow::{self, Throttle};
use super::keys::QueueKeys;
use super::state::MessageBody;
use super::{MessageStatus, groups, read};

/// What a message is waiting for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitingFor {
    /// Only for a receiver to ask, and for the messages ahead of it.
    Receiver,
    /// For an earlier message of its group to be delivered.
    Group,
    /// For one of its group's deliveries to end.
    GroupConcurrency,
    Delay,
    Retry,
    /// For its generation of a barrier queue.
    Release,
    Throttle(Throttle),
}

/// Returns `None` for a message in flight.
pub(super) fn waiting_for(
    view: View<'_>,
    keys: &QueueKeys,
    body: &MessageBody<'_>,
    status: &MessageStatus,
) -> Option<WaitingFor> {
    Some(match status {
        MessageStatus::InFlight { .. } => return None,
        MessageStatus::Held => WaitingFor::Release,
        MessageStatus::Delayed { retry: true, .. } => WaitingFor::Retry,
        MessageStatus::Delayed { retry: false, .. } => WaitingFor::Delay,
        MessageStatus::Blocked if groups::is_at_limit(view, keys, body.group?) => {
            WaitingFor::GroupConcurrency
        }
        MessageStatus::Blocked => WaitingFor::Group,
        MessageStatus::Ready => {
            let throttle =
                || flow::throttle(&read::configured(view, keys)?, &read::head(view, keys)?, view.now());
            throttle().map_or(WaitingFor::Receiver, WaitingFor::Throttle)
        }
    })
}
