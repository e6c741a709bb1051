//! Simulates members on other machines with other addresses and ports of this machine.

use rand::RngExt;

use super::operator::Operator;
use super::steps::any_order;

/// Formats all members as the value of `--initial-cluster`.
pub fn list(operator: &Operator) -> String {
    let place = operator.members.iter().map(|node| format!("{}={}", node.name, node.peer_address()));
    place.collect::<Vec<_>>().join(",")
}

fn elsewhere(operator: &mut Operator, index: usize) {
    let host = format!("127.0.0.{}", operator.random.random_range(1..9));
    operator.members[index].move_to(&host);
}

/// Moves one member to a new address. The others find it without reconfiguration.
pub async fn move_one(operator: &mut Operator) {
    let index = operator.any();
    operator.stop(index).await;
    elsewhere(operator, index);
    let all = list(operator);
    operator.rewrite(index, &["--initial-cluster", &all]);
    operator.start(index);
}

/// No member is at its previous address, so each is given the new addresses of all.
pub async fn move_all(operator: &mut Operator) {
    for index in any_order(operator) {
        operator.stop(index).await;
        elsewhere(operator, index);
    }
    let all = list(operator);
    for index in any_order(operator) {
        operator.rewrite(index, &["--initial-cluster", &all]);
        operator.start(index);
    }
}
