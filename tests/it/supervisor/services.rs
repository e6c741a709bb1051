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
async fn a_registration_is_prepared_for_dns() {
    let fixture = Scene::new().await;
    let register = async |options: &str| {
        fixture.run(&format!("coracle service register web --id a --permanent {options}")).await;
        fixture.cluster.nodes[0].http().get("/v1/services/web/instances/a").expect(200).await.json()
    };
    let instance = register("--tag v1.2").await;
    assert_eq!(instance["address"], *rustix::system::uname().nodename().to_string_lossy());
    let ip: std::net::IpAddr = instance["meta"]["dns_ip"].as_str().unwrap().parse().unwrap();
    assert!(!ip.is_unspecified());
    assert_eq!(register("--meta dns_ip=10.0.0.7").await["meta"]["dns_ip"], "10.0.0.7");
    assert!(register("--address db.example").await["meta"].is_null());

    // The address is left out only if the server would reject the registration for it.
    let free = 4096 - "dns_ip".len() - ip.to_string().len() - 2 - "x".len() - 2;
    assert!(register(&format!("--meta x={}", "y".repeat(free))).await["meta"]["dns_ip"].is_string());
    assert!(!fixture.read("said").contains("DNS"), "{}", fixture.read("said"));
    assert!(register(&format!("--meta x={}", "y".repeat(free + 1))).await["meta"]["dns_ip"].is_null());
    fixture.has("said", "DNS gets no IP address").await;

    for ip in ["10.0.0.300", "0.0.0.0"] {
        register(&format!("--meta dns_ip={ip}")).await;
        fixture.has("said", &format!("dns_ip={ip:?}")).await;
    }

    fixture.run("coracle service register Web --permanent --zone 'us east' --tag a=b").await;
    for name in [r#"service="Web""#, r#"zone="us east""#, r#"tag="a=b""#] {
        fixture.has("said", name).await;
    }
}

#[tokio::test]
async fn a_server_starts_before_the_cluster() {
    let mut fixture = Scene::new().await;
    fixture.cluster.nodes[0].kill9();
    let _server = fixture.start_job("coracle service register web --port 80 -- ./job").await;
    fixture.cluster.nodes[0].restart().await;
    fixture.has("said", "registered service=web").await;
}

#[tokio::test]
async fn a_displaced_instance_returns() {
    let fixture = Scene::new().await;
    let register = "coracle service register web --address a --port 80 --ttl 3s -- ./job";
    let _first = fixture.start_job(register).await;
    let (mut second, _) = fixture.start_job(register).await;
    fixture.has("said", "another client has this ID").await;
    second.stop_as_unit();
    second.status().await;
    fixture.run("coracle service pick web --wait 20s").await;
}
