//! Tests `coracle cluster scale-down`.

use std::process::Command;

use coracle_test_support::wait;
use coracle_tests::node::Node;
use coracle_tests::program;

#[tokio::test(flavor = "multi_thread")]
async fn only_surplus_members_are_removed_and_only_while_the_others_are_up() {
    let folder = tempfile::tempdir().unwrap();
    let mut nodes = ["db-0", "db-1", "db-2", "db-10", "db-east-7"].map(|name| Node::new(name, folder.path()));
    let list = nodes.each_ref().map(|node| format!("{}={}", node.name, node.peer_address())).join(",");
    for node in &mut nodes {
        node.add_args(&["--initial-cluster", &list]);
        node.start();
    }
    for node in &mut nodes {
        node.ready().await;
    }
    let url = nodes[0].url();
    let run = |line: &str| {
        let output = Command::new(program::path())
            .args(["-u", &url, "cluster"])
            .args(line.split(' '))
            .output()
            .unwrap();
        (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };
    assert_eq!(run("scale-down other --replicas 2").0, 3);
    assert_eq!(run("scale-down db --replicas 0").0, 2);
    assert!(run("scale-down db --replicas 4 --timeout 0s").1.contains("not a voter yet member=db-3"));
    nodes[2].kill9();
    wait::until("the member counts as down", || async {
        let (code, text) = run("scale-down db --replicas 11 --timeout 0s");
        anyhow::ensure!(code == 5 && text.contains("member=db-2"), "{text}");
        Ok(())
    })
    .await;
    assert_eq!(run("scale-down db --replicas 3 --timeout 0s").0, 5);
    assert_eq!(run("scale-down db --replicas 11 --if-surplus").0, 0);
    assert!(run("members").1.contains("db-10"));
    for _ in 0..2 {
        assert_eq!(run("scale-down db --replicas 2 --if-resolves localhost").0, 0);
        let (_, members) = run("members");
        assert_eq!(nodes.each_ref().map(|it| members.contains(&it.name)), [true, true, false, false, true]);
    }
}
