//! Tests `service register` and `service config` from a shell.

use super::fixture::Scene;

#[tokio::test]
async fn two_addresses_register_two_instances_and_reads_change_no_setting() {
    let scene = Scene::new().await;
    for host in ["db1.example", "db2.example"] {
        scene.run(&format!("coracle service register db --address {host} --port 5432 --permanent")).await;
    }
    scene.run("coracle service config db --eject-errors 7").await;
    scene.run("coracle service config db").await;
    let shown = || async {
        scene.cluster.nodes[0].http().get("/v1/services").expect(200).await.json()["items"][0].clone()
    };
    assert_eq!(shown().await["permanent"], 2);
    assert_eq!(shown().await["config"]["eject_errors"], 7);
    scene.run("coracle service config db --reset").await;
    assert!(shown().await["config"].is_null());
}

#[tokio::test]
async fn a_server_starts_before_the_cluster() {
    let mut scene = Scene::new().await;
    scene.cluster.nodes[0].kill9();
    let _server = scene.start_job("coracle service register web --port 80 -- ./job").await;
    scene.cluster.nodes[0].restart().await;
    scene.has("said", "registered service=web").await;
}
