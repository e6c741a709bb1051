//! Tests how `TestNode` starts its process.

use std::process::Command;

use coracle_client::testing::TestNode;

/// Stands in for a node, and reports its process ID and process group as its URL.
const SCRIPT: &str = r#"read -r pid _ _ _ group _ < /proc/$$/stat; echo "{\"url\":\"$pid $group\"}""#;

#[test]
fn the_node_has_its_own_process_group() {
    if std::env::var_os("CORACLE_BIN").is_some_and(|program| program == "sh") {
        let node = TestNode::start().unwrap();
        let (pid, group) = node.url().split_once(' ').unwrap();
        assert_eq!(pid, group);
        return;
    }
    // The test runs itself again with `CORACLE_BIN` set, so that the node's command is `sh dev --fixture`.
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("dev"), SCRIPT).unwrap();
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "fixture::the_node_has_its_own_process_group"])
        .env("CORACLE_BIN", "sh")
        .current_dir(directory.path())
        .output()
        .unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(report.contains("ok. 1 passed"), "{report}");
}
