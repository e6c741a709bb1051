//! The options with which `peek`, `purge`, `expedite` and `redrive` select messages.

use coracle_client::MessageSearch;
use coracle_client::api::queue::{MessageState, WaitingFor};

use super::apply_if_some;

// Doc comments on this struct would become the help text of the commands that use it.
#[derive(Debug, clap::Args)]
#[group(id = "selector")]
pub struct SelectorArgs {
    /// Group of the messages
    #[arg(long, value_name = "NAME")]
    group: Option<String>,
    /// What the messages wait for
    #[arg(long, value_enum, value_name = "REASON")]
    waiting_for: Option<WaitingForArg>,
    /// Deduplication ID with which the messages were sent
    #[arg(long, value_name = "ID")]
    dedup_id: Option<String>,
    /// Text to find, ignoring case, in the value, ID, trace ID, group, headers or failure reason
    #[arg(long, value_name = "TEXT")]
    contains: Option<String>,
    /// Revision of an earlier count, which leaves out the messages that it did not include
    #[arg(long, value_name = "REVISION")]
    until: Option<u64>,
}

impl SelectorArgs {
    pub fn apply(self, mut search: MessageSearch) -> MessageSearch {
        search = apply_if_some(search, self.group, MessageSearch::group);
        search = apply_if_some(search, self.waiting_for.map(WaitingFor::from), MessageSearch::waiting_for);
        search = apply_if_some(search, self.dedup_id, MessageSearch::dedup_id);
        search = apply_if_some(search, self.contains, MessageSearch::contains);
        apply_if_some(search, self.until, MessageSearch::until)
    }
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum WaitingForArg {
    Receiver,
    Group,
    #[value(alias = "group_concurrency")]
    GroupConcurrency,
    #[value(alias = "max_in_flight")]
    MaxInFlight,
    Rate,
    Paused,
    Delay,
    Retry,
    Release,
}

impl From<WaitingForArg> for WaitingFor {
    fn from(reason: WaitingForArg) -> Self {
        match reason {
            WaitingForArg::Receiver => Self::Receiver,
            WaitingForArg::Group => Self::Group,
            WaitingForArg::GroupConcurrency => Self::GroupConcurrency,
            WaitingForArg::MaxInFlight => Self::MaxInFlight,
            WaitingForArg::Rate => Self::Rate,
            WaitingForArg::Paused => Self::Paused,
            WaitingForArg::Delay => Self::Delay,
            WaitingForArg::Retry => Self::Retry,
            WaitingForArg::Release => Self::Release,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum MessageStateArg {
    /// Available for delivery
    Ready,
    /// Waiting behind another message of the same group
    Blocked,
    /// Waiting for a delay to end
    Delayed,
    /// Delivered, but not yet acknowledged
    InFlight,
    /// Waiting for the release of a barrier queue
    Held,
    /// In the queue's dead-letter queue
    Dead,
}

pub fn with_state(search: MessageSearch, state: MessageStateArg) -> MessageSearch {
    match state {
        MessageStateArg::Ready => search.state(MessageState::Ready),
        MessageStateArg::Blocked => search.state(MessageState::Blocked),
        MessageStateArg::Delayed => search.state(MessageState::Delayed),
        MessageStateArg::InFlight => search.state(MessageState::InFlight),
        MessageStateArg::Held => search.state(MessageState::Held),
        MessageStateArg::Dead => search.dead(),
    }
}
