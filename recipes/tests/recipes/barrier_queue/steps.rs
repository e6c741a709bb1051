//! The random steps of the barrier queue's property test.

use coracle_recipes::queue::barrier::OnBreak;
use proptest::collection::vec;
use proptest::prelude::*;

use crate::barrier_queue::model::VETO;

pub const SESSIONS: u64 = 3;

#[derive(Debug, Clone)]
pub enum Step {
    Open(u64),
    Expire(Vec<u64>),
    /// Sends items with optional IDs, and with an optional session.
    Put(Vec<Option<u8>>, Option<u64>),
    /// Sends an item for the generation that is filling.
    PutForGeneration(u8, Option<u64>),
    /// Repeats the nth such send.
    Resend(usize),
    Receive(u32),
    /// Settles the nth known receipt. The flag makes it a fatal nack.
    Settle(usize, bool),
    /// The producer of the nth released item settles it.
    SettleOwn(usize),
    Remove(usize),
    /// Purges the queue. The flag includes in-flight messages.
    Purge(bool),
    /// Deletes the queue and configures it again.
    Delete,
    Release,
    Break(OnBreak),
    Resize(u64),
    Advance,
    Restart,
}

pub fn steps() -> impl Strategy<Value = Vec<Step>> {
    let name = prop_oneof![3 => Just(None), 4 => (0..6u8).prop_map(Some), 1 => Just(Some(VETO))];
    let on_break = prop_oneof![Just(OnBreak::CarryOver), Just(OnBreak::DeadLetter), Just(OnBreak::Drop)];
    let step = prop_oneof![
        3 => (1..=SESSIONS).prop_map(Step::Open),
        2 => vec(1..=SESSIONS, 1..3).prop_map(Step::Expire),
        14 => (vec(name, 1..4), prop::option::weighted(0.4, 1..=SESSIONS)).prop_map(|(n, s)| Step::Put(n, s)),
        8 => (0..6u8, prop::option::weighted(0.2, 1..=SESSIONS)).prop_map(|(n, s)| Step::PutForGeneration(n, s)),
        8 => (0..12usize).prop_map(Step::Resend),
        8 => (1..5u32).prop_map(Step::Receive),
        10 => (0..6usize, prop::bool::weighted(0.2)).prop_map(|(n, fatal)| Step::Settle(n, fatal)),
        6 => (0..6usize).prop_map(Step::SettleOwn),
        2 => (0..9usize).prop_map(Step::Remove),
        1 => any::<bool>().prop_map(Step::Purge),
        1 => Just(Step::Delete),
        1 => Just(Step::Release),
        1 => on_break.prop_map(Step::Break),
        1 => (1..6u64).prop_map(Step::Resize),
        3 => Just(Step::Advance),
        1 => Just(Step::Restart),
    ];
    vec(step, 1..80)
}
