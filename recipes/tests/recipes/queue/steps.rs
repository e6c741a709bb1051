//! Generates the random steps of the queue property test.

use proptest::collection::vec;
use proptest::prelude::*;

pub const SESSIONS: u64 = 4;

#[derive(Debug, Clone)]
pub enum Step {
    Open(u64),
    Expire(Vec<u64>),
    Close(u64),
    /// The delay is in seconds.
    Send {
        count: usize,
        priority: u8,
        group: Option<u8>,
        delay: u64,
    },
    /// `timed` selects a visibility timeout in addition to the session.
    Receive {
        session: Option<u64>,
        max: u32,
        wait: bool,
        timed: bool,
    },
    /// Collects for the nth waiter or assignment.
    Collect(usize),
    Leave(usize),
    /// Acknowledges the nth known delivery.
    Ack(usize),
    /// The delay is in seconds.
    Nack {
        delivery: usize,
        fatal: bool,
        counted: bool,
        delay: u64,
    },
    Renew(usize),
    Remove(usize),
    /// Transfers the active consumer's role to this session.
    Transfer(u64),
    Redrive(u32),
    /// Redrives the nth dead letters by ID. An index can repeat, or be past the last dead letter.
    RedriveIds(Vec<usize>),
    Purge(bool),
    /// Deletes the queue and configures it again.
    Delete,
    Pause(bool),
    Tick(u64),
    Restart,
}

pub fn steps() -> impl Strategy<Value = Vec<Step>> {
    let session = 1..=SESSIONS;
    let group = prop_oneof![2 => Just(None), 2 => (0..2u8).prop_map(Some)];
    let step = prop_oneof![
        4 => session.clone().prop_map(Step::Open),
        2 => vec(session.clone(), 1..3).prop_map(Step::Expire),
        1 => session.clone().prop_map(Step::Close),
        10 => (1..4usize, 0..3u8, group, prop_oneof![3 => Just(0), 1 => 1..8u64])
            .prop_map(|(count, priority, group, delay)| Step::Send { count, priority, group, delay }),
        12 => (prop::option::weighted(0.7, session.clone()), 1..4u32, any::<bool>(), any::<bool>())
            .prop_map(|(session, max, wait, timed)| Step::Receive { session, max, wait, timed }),
        6 => (0..8usize).prop_map(Step::Collect),
        2 => (0..8usize).prop_map(Step::Leave),
        7 => (0..12usize).prop_map(Step::Ack),
        6 => (0..12usize, prop::bool::weighted(0.2), any::<bool>(), prop_oneof![2 => Just(0), 1 => 1..8u64])
            .prop_map(|(n, fatal, counted, delay)| Step::Nack { delivery: n, fatal, counted, delay }),
        2 => (0..12usize).prop_map(Step::Renew),
        1 => (0..12usize).prop_map(Step::Remove),
        1 => session.prop_map(Step::Transfer),
        2 => (1..5u32).prop_map(Step::Redrive),
        2 => vec(0..3usize, 1..4).prop_map(Step::RedriveIds),
        1 => any::<bool>().prop_map(Step::Purge),
        1 => Just(Step::Delete),
        1 => any::<bool>().prop_map(Step::Pause),
        5 => (1..9_000u64).prop_map(Step::Tick),
        1 => Just(Step::Restart),
    ];
    vec(step, 1..80)
}
