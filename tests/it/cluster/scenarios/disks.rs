//! Scenario steps that lose a data directory or bring back an older copy. The node must report it, and is then
//! replaced.

use std::path::PathBuf;

use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::node::Node;
use rand::RngExt;

use super::invariants;
use super::operator::Operator;
use super::steps::any_order;

/// Restarts a machine with an empty disk and its usual command line. A node that knows no other member bootstraps a new
/// cluster, because this looks like a first start.
pub async fn lose_one(operator: &mut Operator) {
    let knows_others = |index: &usize| {
        let line = operator.members[*index].command_line();
        line.iter().any(|word| word == "--join" || word == "--initial-cluster")
    };
    let some: Vec<usize> = (0..operator.members.len()).filter(knows_others).collect();
    let index = some[operator.random.random_range(0..some.len())];
    let data = operator.members[index].data().to_owned();
    operator.stop(index).await;
    operator.empties(&data);
    operator.start(index);
    invariants::wait_for_cause(&mut operator.members[index]).await;
    replace(operator, index).await;
}

/// Replaces a data directory with an older copy.
pub async fn bring_back_an_old_copy(operator: &mut Operator) {
    let index = operator.any();
    let data = operator.members[index].data().to_owned();
    let copy = data.with_extension("copy");
    operator.stop(index).await;
    operator.copies(&data, &copy);
    operator.start(index);
    let node = &mut operator.members[index];
    invariants::serves(node).await;
    let status = node.status().await.expect("it is ready");
    let id = status["member_id"].as_str().expect("an id");
    let old = status["applied_index"].as_u64().expect("an index");
    // Members exchange their log positions once a second, and persist them.
    wait::until("the peers know that the node is ahead of the copy", || async {
        for other in
            operator.members.iter().enumerate().filter(|(other, _)| *other != index).map(|(_, node)| node)
        {
            let known = std::fs::read_to_string(other.data().join("PEERS")).unwrap_or_default();
            let known =
                known.lines().find_map(|line| line.strip_prefix(id)?.strip_prefix(' ')?.parse::<u64>().ok());
            anyhow::ensure!(known > Some(old), "{known:?} after {old} at {}", other.name);
        }
        anyhow::Ok(())
    })
    .await;
    operator.stop(index).await;
    operator.empties(&data);
    operator.copies(&copy, &data);
    operator.empties(&copy);
    operator.start(index);
    invariants::wait_for_cause(&mut operator.members[index]).await;
    replace(operator, index).await;
}

/// Runs a copy alongside its original. The copy is rejected and exits.
pub async fn clone_a_machine(operator: &mut Operator) {
    let index = operator.any();
    let data = operator.members[index].data().to_owned();
    let mut copy = Node::new("copy", data.parent().expect("the parent directory"));
    operator.stop(index).await;
    operator.copies(&data, copy.data());
    operator.start(index);
    invariants::serves(&mut operator.members[index]).await;
    copy.name.clone_from(&operator.members[index].name);
    operator.serve(&mut copy);
    let ended = copy.wait_for_exit(TIMEOUT).await;
    assert!(!ended.success(), "{}", copy.log_since_start());
    assert!(
        copy.log_since_start().contains("another process runs as this member"),
        "{}",
        copy.log_since_start()
    );
    operator.empties(copy.data());
}

/// The members were backed up one after another, so the copies are inconsistent. The cluster is recovered from the last
/// one, which has the most data.
pub async fn restore_a_backup(operator: &mut Operator) {
    let (before, _) = operator.writes.hold().await;
    let folders: Vec<PathBuf> = operator.members.iter().map(|node| node.data().to_owned()).collect();
    let order = any_order(operator);
    for &index in &order {
        invariants::serves(&mut operator.members[index]).await;
        operator.stop(index).await;
        operator.copies(&folders[index], &folders[index].with_extension("backup"));
        operator.start(index);
    }
    operator.ready().await;
    // Pause the writes, because one in progress would be applied a second time.
    let after = {
        let (after, _held) = operator.writes.hold().await;
        operator.members.iter_mut().for_each(Node::kill9);
        after
    };
    operator.gone.push(before..after);
    operator.types("kill -9 $(jobs -p)");
    for folder in &folders {
        operator.empties(folder);
    }
    let last = order[order.len() - 1];
    operator.recovers(&folders[last].with_extension("backup"), &folders[last]).await;
    operator.rewrite(last, &[]);
    operator.start(last);
    invariants::serves(&mut operator.members[last]).await;
    operator.learners.clear();
    let url = operator.members[last].url();
    for &index in &order[..order.len() - 1] {
        operator.rewrite(index, &["--join", &url]);
        operator.start(index);
    }
    for folder in &folders {
        operator.empties(&folder.with_extension("backup"));
    }
}

/// Removes a member, and lets its machine join as a new member.
async fn replace(operator: &mut Operator, index: usize) {
    let name = operator.members[index].name.clone();
    let data = operator.members[index].data().to_owned();
    operator.types(&format!("kill -9 ${name}"));
    operator.members[index].kill9();
    if data.exists() {
        operator.empties(&data);
    }
    let urls = operator.urls();
    operator.rewrite(index, &["--join", &urls]);
    let votes = operator.votes(index);
    operator.learners.remove(&name);
    if votes && operator.random.random() {
        let replaced = operator.begins(&format!("replace {name}"));
        operator.start(index);
        replaced.await.expect("no panic").expect("the member has been replaced");
    } else {
        operator.asks(&format!("remove {name}")).await;
        operator.start(index);
    }
}
