//! The semaphore workload. Clients request one, two or all permits. The lock rules apply.

use super::claims::ClaimRules;
use super::locks::RULES;
use super::wait_queues::Terms::Permits;
use super::wait_queues::{self, PERMITS};
use crate::load_context::LoadContext;
use crate::verdict::Verdict;

const NAME: &str = "semaphore";

pub async fn run(load_context: LoadContext) -> Verdict {
    let terms = &[Permits(1), Permits(1), Permits(2), Permits(PERMITS)];
    wait_queues::run(&load_context, ClaimRules { subject: NAME, ..RULES }, &[&[NAME]], terms).await
}
