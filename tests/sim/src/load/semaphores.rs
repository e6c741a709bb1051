//! The semaphore workload. Clients request one, two or all permits. The lock rules apply.

use super::claims::Rules;
use super::lines::{self, PERMITS, Terms::Permits};
use super::locks::RULES;
use crate::scene::Scene;
use crate::verdict::Verdict;

const NAME: &str = "semaphore";

pub async fn run(scene: Scene) -> Verdict {
    let terms = &[Permits(1), Permits(1), Permits(2), Permits(PERMITS)];
    lines::run(&scene, Rules { subject: NAME, ..RULES }, &[&[NAME]], terms).await
}
