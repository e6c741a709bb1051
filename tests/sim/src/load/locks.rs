//! The lock workload (L1 to L8). Clients acquire two locks, in exclusive or shared mode, separately or together.

use coracle_recipes::lock::Mode;

use super::claims::ClaimRules;
use super::wait_queues;
use super::wait_queues::Terms::Lock;
use crate::load_context::LoadContext;
use crate::verdict::Verdict;

pub const RULES: ClaimRules =
    ClaimRules { subject: "lock", lasts: true, told: "L4", sure: "L3", prompt: "L8" };

pub async fn run(load_context: LoadContext) -> Verdict {
    let names: &[&[_]] = &[&["lock-a"], &["lock-a"], &["lock-b"], &["lock-a", "lock-b"]];
    wait_queues::run(&load_context, RULES, names, &[Lock(Mode::Exclusive), Lock(Mode::Shared)]).await
}
