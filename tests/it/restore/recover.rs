//! Tests `coracle recover` on the surviving member after two of three are lost.

use coracle_tests::cluster::Cluster;
use coracle_tests::node::Node;
use coracle_tests::wait::{self, TIMEOUT};

use super::{coracle, result, text};

#[tokio::test(flavor = "multi_thread")]
async fn recover_warns_of_lost_writes_and_rejects_old_members() {
    let mut cluster = Cluster::start(3).await;
    cluster.nodes[0].http().put("/v1/kv/kept", "yes").expect(201).await;
    let (revision, _) = cluster.converged().await;
    cluster.nodes[2].kill9();
    let lost = wait::until("two go on without it", TIMEOUT, || async {
        let reply =
            cluster.nodes[0].http().post("/v1/locks/deploy/acquire?ttl=1h&mode=shared", "").send().await?;
        anyhow::ensure!(reply.status == 200, "{reply:?}");
        Ok(reply.number("token"))
    })
    .await;
    cluster.nodes[..2].iter_mut().for_each(Node::kill9);

    let survivor = &mut cluster.nodes[2];
    let old = survivor.data().with_extension("old");
    std::fs::rename(survivor.data(), &old).unwrap();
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
    let (http, url) = (survivor.http().clone(), survivor.url());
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
