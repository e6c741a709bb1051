//! Tests an interrupted restore. No node starts from its directory, and the same command can be run again.

use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use coracle_test_support::wait;
use coracle_tests::backup::BackupBenchmark;
use coracle_tests::cluster::Cluster;
use coracle_tests::node::Node;
use coracle_tests::program;
use coracle_tests::small_disk::SmallDisk;
use rustix::process::{Pid, Signal, kill_process};

use super::{coracle, refusal, restore, result, save, text};

const DATA: BackupBenchmark = BackupBenchmark { bytes: 8 << 20, size: 4096 };

fn names(data: &Path) -> Vec<OsString> {
    fs::read_dir(data).unwrap().map(|entry| entry.unwrap().file_name()).collect()
}

async fn has_all(node: &mut Node) {
    node.restart().await;
    let count = node.http().get("/v1/kv?prefix=bulk/&count_only=true").expect(200).await.number("count");
    assert_eq!(count, DATA.keys() as u64);
}

/// Regression test: the second attempt failed with "not empty", and `serve` did not recognize the directory.
#[tokio::test(flavor = "multi_thread")]
async fn killed_restore_is_reported_by_serve_and_can_be_repeated() {
    let mut cluster = Cluster::start(1).await;
    DATA.load(cluster.nodes[0].http()).await.unwrap();
    let file = save(&cluster.nodes[0], "all.snapshot");
    cluster.nodes[0].kill9();
    let old = cluster.nodes[0].data();
    let spare = cluster.folder().join("spare");
    let restoring = ["snapshot", "restore", "--replace", text(&file), "--name", "n1"];
    for (folder, words) in [("restored", &restoring[..]), ("recovered", &["recover", "--from", text(old)])] {
        let folder = cluster.folder().join(folder);
        fs::create_dir(&folder).unwrap();
        let mut new = Node::new("n1", &folder);
        let data = new.data().to_owned();
        let line = [words, &["--data", text(&data)]].concat();
        let mut first = wait::until("one is stopped in the middle", || async {
            let mut child = Command::new(program::path()).args(&line).stdout(Stdio::null()).spawn()?;
            while !data.join("state").exists() && child.try_wait()?.is_none() {
                tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            }
            if child.try_wait()?.is_none() {
                kill_process(Pid::from_child(&child), Signal::STOP)?;
                if data.join("RESTORING").exists() {
                    return Ok(child);
                }
            }
            child.kill()?;
            child.wait()?;
            fs::remove_dir_all(&data)?;
            anyhow::bail!("it was too quick")
        })
        .await;
        let second = coracle(&line);
        first.kill().unwrap();
        first.wait().unwrap();
        assert!(refusal(&second).contains("another restore or recovery is writing"), "{second:?}");

        let output = new.expect_start_failure().await;
        assert!(output.contains("has not finished"), "{output}");
        assert!(output.contains("run it again"), "{output}");
        let output = refusal(&coracle(["recover", "--from", text(&data), "--data", text(&spare)]));
        assert!(output.contains("has not finished"), "{output}");
        // Only what a restore makes is removed.
        fs::write(data.join("notes"), "mine").unwrap();
        assert!(refusal(&coracle(&line)).contains("it contains notes"));
        fs::remove_file(data.join("notes")).unwrap();

        result(&coracle(&line));
        assert!(!data.join("RESTORING").exists());
        // As if it was killed at the very end.
        fs::write(data.join("RESTORING"), "").unwrap();
        assert!(refusal(&coracle(&line)).contains("a completed restore"));
        has_all(&mut new).await;
    }
    // Without the mark these are not known to be left over.
    fs::create_dir(spare.join("state")).unwrap();
    assert!(
        refusal(&coracle(restoring.iter().chain(&["--data", text(&spare)]))).contains("it contains state")
    );
    assert_eq!(names(&spare), ["state"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_on_a_full_disk_cleans_up_and_succeeds_with_more_space() {
    let cluster = Cluster::start(1).await;
    let mut new = Node::new("new", cluster.folder());
    let Some(disk) = SmallDisk::in_memory(new.data(), 4) else { return };
    DATA.load(cluster.nodes[0].http()).await.unwrap();
    let file = save(&cluster.nodes[0], "all.snapshot");
    let output = refusal(&restore(&file, &new, &[]));
    assert!(output.contains("no space left"), "{output}");
    assert_eq!(names(new.data()), [] as [OsString; 0]);
    disk.resize(128);
    result(&restore(&file, &new, &[]));
    has_all(&mut new).await;
    new.kill9();
}
