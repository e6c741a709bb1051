//! Tests `service register` and `service config` from a shell.

use super::fixture::Scene;

#[tokio::test]
async fn two_addresses_register_two_instances_and_reads_change_no_setting() {
    let fixture = Scene::new().await;
    for host in ["db1.example", "db2.example"] {
        fixture.run(&format!("coracle service register db --address {host} --port 5432 --permanent")).await;
    }
    fixture.run("coracle service config db --eject-errors 7").await;
    fixture.run("coracle service config db").await;
    let fetch_state = || async {
        fixture.cluster.nodes[0].http().get("/v1/services").expect(200).await.json()["items"][0].clone()
    };
    assert_eq!(fetch_state().await["permanent"], 2);
    assert_eq!(fetch_state().await["config"]["eject_errors"], 7);
    fixture.run("coracle service config db --reset").await;
    assert!(fetch_state().await["config"].is_null());
}

#[tokio::test]
async fn a_server_starts_before_the_cluster() {
    let mut fixture = Scene::new().await;
    fixture.cluster.nodes[0].kill9();
    let _server = fixture.start_job("coracle service register web --port 80 -- ./job").await;
    fixture.cluster.nodes[0].restart().await;
    fixture.has("said", "registered service=web").await;
}
