//! Two locks, exclusive and shared, each alone and both at once (L1 to L8).

use coracle_recipes::lock::Mode;

use super::claims::Rules;
use super::lines::{self, Terms::Lock};
use crate::scene::Scene;
use crate::verdict::Verdict;

pub const RULES: Rules = Rules { subject: "lock", lasts: true, told: "L4", sure: "L3", prompt: "L8" };

pub async fn run(scene: Scene) -> Verdict {
    let names: &[&[_]] = &[&["lock-a"], &["lock-a"], &["lock-b"], &["lock-a", "lock-b"]];
    lines::run(&scene, RULES, names, &[Lock(Mode::Exclusive), Lock(Mode::Shared)]).await
}
