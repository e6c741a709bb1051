//! Defines the operator's actions, with one function for each step.

use futures::future::BoxFuture;
use rand::RngExt;
use rand::seq::SliceRandom;

use super::operator::Operator;
use super::{addresses, disks, invariants};

/// The maximum cluster size. Larger clusters are slow to check.
const MOST: usize = 5;

pub struct Step {
    /// Whether the step is guaranteed to succeed in the current state.
    possible: fn(&Operator) -> bool,
    take: for<'a> fn(&'a mut Operator) -> BoxFuture<'a, ()>,
}

impl Step {
    pub async fn take(&self, operator: &mut Operator) {
        (self.take)(operator).await;
    }
}

const STEPS: &[Step] = &[
    Step { possible: |o| o.members.len() < MOST, take: |o| Box::pin(grow(o)) },
    Step { possible: |o| o.members.len() < MOST, take: |o| Box::pin(grow_in_two_starts(o)) },
    Step { possible: |o| o.members.len() < MOST, take: |o| Box::pin(add_a_learner(o)) },
    Step { possible: |o| !o.learners.is_empty(), take: |o| Box::pin(promote(o)) },
    Step { possible: |o| o.members.len() > o.learners.len() + 1, take: |o| Box::pin(shrink(o)) },
    Step { possible: |o| o.spare() > 0, take: |o| Box::pin(remove_beside_a_dead_one(o)) },
    Step { possible: |o| o.members.len() > 1, take: |o| Box::pin(transfer(o)) },
    Step { possible: |o| o.spare() > 0, take: |o| Box::pin(restart_some(o)) },
    Step { possible: |_| true, take: |o| Box::pin(restart_all(o)) },
    Step { possible: |_| true, take: |o| Box::pin(set_the_quota(o)) },
    Step { possible: |_| true, take: |o| Box::pin(addresses::move_one(o)) },
    Step { possible: |_| true, take: |o| Box::pin(addresses::move_all(o)) },
    Step { possible: |o| o.spare() > 0, take: |o| Box::pin(disks::lose_one(o)) },
    Step { possible: |o| o.spare() > 0, take: |o| Box::pin(disks::bring_back_an_old_copy(o)) },
    Step { possible: |o| o.spare() > 0, take: |o| Box::pin(disks::clone_a_machine(o)) },
    Step { possible: |o| o.members.len() > 1, take: |o| Box::pin(disks::restore_a_backup(o)) },
];

/// Picks one of the least used steps that are currently possible.
pub fn next(operator: &mut Operator, taken: &mut Vec<usize>) -> &'static Step {
    let times = |step: &usize| taken.iter().filter(|before| *before == step).count();
    let possible = (0..STEPS.len()).filter(|step| (STEPS[*step].possible)(operator));
    let mut possible: Vec<(usize, usize)> = possible.map(|step| (times(&step), step)).collect();
    let least = possible.iter().map(|(times, _)| *times).min().expect("something is always possible");
    possible.retain(|(times, _)| *times == least);
    let (_, step) = possible[operator.random.random_range(0..possible.len())];
    taken.push(step);
    &STEPS[step]
}

/// Bootstraps a cluster of one or three members.
pub async fn found(operator: &mut Operator) {
    let count = if operator.random.random() { 1 } else { 3 };
    operator.members = (0..count).map(|_| operator.new_node()).collect();
    if count > 1 {
        let initial_members = addresses::list(operator);
        for node in &mut operator.members {
            node.add_args(&["--initial-cluster", &initial_members]);
        }
    }
    for index in 0..count {
        operator.start(index);
    }
    operator.ready().await;
}

/// Adds a new machine, which becomes a voter as soon as it has caught up.
async fn grow(operator: &mut Operator) {
    let urls = operator.urls();
    let mut node = operator.new_node().with_args(&["--join", &urls]);
    operator.serve(&mut node);
    invariants::serves(&mut node).await;
    operator.members.push(node);
}

/// Like [`grow`], but kills and restarts the new node while it joins.
async fn grow_in_two_starts(operator: &mut Operator) {
    let urls = operator.urls();
    let mut node = operator.new_node().with_args(&["--join", &urls]);
    operator.serve(&mut node);
    // The random delay kills it before it is admitted, while it catches up, or once it is a voter.
    let moment: u32 = operator.random.random_range(0..2000);
    operator.types(&format!("sleep {}; kill -9 ${}", f64::from(moment) / 1000.0, node.name));
    tokio::time::sleep(std::time::Duration::from_millis(moment.into())).await;
    node.kill9();
    operator.serve(&mut node);
    invariants::serves(&mut node).await;
    operator.members.push(node);
}

async fn add_a_learner(operator: &mut Operator) {
    let urls = operator.urls();
    let mut node = operator.new_node().with_args(&["--join", &urls, "--learner"]);
    operator.serve(&mut node);
    invariants::serves(&mut node).await;
    operator.learners.insert(node.name.clone());
    operator.members.push(node);
}

async fn promote(operator: &mut Operator) {
    let name = operator.learners.pop_first().expect("a learner");
    operator.asks(&format!("promote {name}")).await;
}

/// Removes a member permanently, and then shuts down its machine.
async fn shrink(operator: &mut Operator) {
    let gone = operator.any();
    let name = operator.members[gone].name.clone();
    operator.asks(&format!("remove {name}")).await;
    operator.types(&format!("kill -9 ${name}"));
    operator.members.remove(gone);
    operator.learners.remove(&name);
}

async fn transfer(operator: &mut Operator) {
    let voters: Vec<usize> = (0..operator.members.len()).filter(|index| operator.votes(*index)).collect();
    let to = voters[operator.random.random_range(0..voters.len())];
    operator.asks(&format!("transfer {}", operator.members[to].name)).await;
}

async fn set_the_quota(operator: &mut Operator) {
    let gib = operator.random.random_range(1..5);
    operator.asks(&format!("set --quota {gib}GiB")).await;
    operator.quota_gib = Some(gib);
}

/// Stops as many members as the quorum allows, and restarts them in any order.
async fn restart_some(operator: &mut Operator) {
    let mut order = any_order(operator);
    let mut spare = operator.spare();
    order.retain(|index| {
        let may_go = !operator.votes(*index) || spare > 0;
        spare -= usize::from(may_go && operator.votes(*index));
        may_go
    });
    for &index in &order {
        operator.stop(index).await;
    }
    order.shuffle(&mut operator.random);
    for index in order {
        operator.start(index);
    }
}

/// Simulates maintenance or a power cut. The first nodes to restart have no majority, and report the missing members.
async fn restart_all(operator: &mut Operator) {
    for index in any_order(operator) {
        operator.stop(index).await;
    }
    let (voters, learners): (Vec<_>, Vec<_>) =
        any_order(operator).into_iter().partition(|index| operator.votes(*index));
    let (few, rest) = voters.split_at(voters.len() / 2);
    for index in few {
        operator.start(*index);
    }
    for index in few {
        invariants::wait_for_cause(&mut operator.members[*index]).await;
    }
    for index in learners.iter().chain(rest) {
        operator.start(*index);
    }
}

/// Kills one member and immediately removes another. The removal either succeeds, or is rejected without any effect.
async fn remove_beside_a_dead_one(operator: &mut Operator) {
    let voters: Vec<usize> = any_order(operator).into_iter().filter(|index| operator.votes(*index)).collect();
    let dead = voters[0];
    let gone = voters[1];
    operator.types(&format!("kill -9 ${}", operator.members[dead].name));
    operator.members[dead].kill9();
    let name = operator.members[gone].name.clone();
    let removed = operator.tries(&format!("remove {name}")).await;
    operator.types(&format!("# {removed:?}"));
    operator.start(dead);
    match removed {
        Ok(()) => {
            operator.types(&format!("kill -9 ${name}"));
            operator.members.remove(gone);
        }
        Err(output) => assert!(output.contains("would_lose_quorum"), "{output}"),
    }
}

pub fn any_order(operator: &mut Operator) -> Vec<usize> {
    let mut order: Vec<usize> = (0..operator.members.len()).collect();
    order.shuffle(&mut operator.random);
    order
}
