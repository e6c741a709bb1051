//! Tests `coracle recover` on the surviving member after two of three are lost.

use std::fs;
use std::process::Command;

use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use coracle_tests::node::Node;
use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::{coracle, refusal, result, text};

#[tokio::test(flavor = "multi_thread")]
async fn recover_warns_of_lost_writes_and_rejects_old_members() {
    let mut cluster = Cluster::start(3).await;
    cluster.nodes[0].http().put("/v1/kv/kept", "yes").expect(201).await;
    let (revision, _) = cluster.converged().await;
    cluster.nodes[2].kill9();
    let lost = wait::until("two go on without it", || async {
        let reply =
            cluster.nodes[0].http().post("/v1/locks/deploy/acquire?ttl=1h&mode=shared", "").send().await?;
        anyhow::ensure!(reply.status == 200, "{reply:?}");
        Ok(reply.number("token"))
    })
    .await;
    cluster.nodes[..2].iter_mut().for_each(Node::kill9);

    let survivor = &mut cluster.nodes[2];
    let old = survivor.data().with_extension("old");
    fs::rename(survivor.data(), &old).unwrap();
    let (made, output) = result(&coracle(["recover", "--from", text(&old), "--data", text(survivor.data())]));
    assert_eq!(made["revision"], revision);
    assert!(made["term"].as_u64() >= Some(1), "{made}");
    assert!(
        output.contains(&format!(
            "only by n1 and n2 may be lost. The recovered data is from n3 and ends at revision {revision}"
        )),
        "{output}"
    );
    survivor.clear_arguments();
    survivor.restart().await;
    let http = survivor.http().clone();
    let url = survivor.url();
    assert!(http.post("/v1/locks/deploy/acquire?ttl=1h", "").expect(200).await.number("token") > lost);
    let guard = format!("locks/deploy; token={lost}");
    http.put("/v1/kv/kept", "no").header("If-Held", &guard).expect_error(410, "epoch_changed").await;

    // One comes back with its newer log, and finds the survivor where it was.
    let back = &mut cluster.nodes[0];
    let output = back.expect_start_failure().await;
    assert!(output.contains("this cluster was replaced"), "{output}");
    super::lose(back);
    back.clear_arguments();
    back.add_args(&["--join", &url]);
    back.restart().await;
    assert_eq!(back.http().get("/v1/kv/kept").expect(200).await.text(), "yes");
    assert!(back.status().await.unwrap()["epoch"].as_u64() >= made["epoch"].as_u64());
    back.http().put("/v1/kv/kept", "no").header("If-Held", &guard).expect_error(410, "epoch_changed").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn recover_does_not_apply_entries_of_another_history_to_the_checkpoint() {
    let mut cluster = Cluster::start(1).await;
    let node = &mut cluster.nodes[0];
    let old = node.data().with_extension("old");
    node.terminate().await;
    let copied = Command::new("cp").arg("-a").args([node.data(), &old]).status().unwrap();
    assert!(copied.success());

    node.restart().await;
    for _ in 0..30 {
        node.http().post("/v1/counters/replaced/add", "").expect(200).await;
    }
    node.kill9();
    renameat_with(CWD, node.data(), CWD, &old, RenameFlags::EXCHANGE).unwrap();
    // The second start begins a later term.
    for value in ["first", "second"] {
        node.restart().await;
        node.http().put(&format!("/v1/kv/{value}"), value).expect(201).await;
        node.terminate().await;
    }
    fs::remove_dir_all(old.join("state")).unwrap();
    fs::rename(node.data().join("state"), old.join("state")).unwrap();
    fs::remove_dir_all(node.data()).unwrap();

    let recover = ["recover", "--from", text(&old), "--data", text(node.data())];
    assert!(refusal(&coracle(recover)).contains("the log is missing or outdated"));
    let (_, warnings) = result(&coracle(recover.iter().chain(&["--without-log"])));
    assert!(warnings.contains("the log was not read"), "{warnings}");
    node.clear_arguments();
    node.restart().await;
    assert_eq!(node.http().get("/v1/kv/second").expect(200).await.text(), "second");
    let counters = node.http().get("/v1/counters").expect(200).await;
    assert!(!counters.text().contains("replaced"), "{}", counters.text());
}
