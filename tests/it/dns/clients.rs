//! Runs the rotation scenario with dig, dnsmasq, HAProxy, nginx and the glibc resolver.

use std::fmt::Write as _;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;

use anyhow::Result;
use coracle_tests::cluster::Cluster;
use coracle_tests::{ports, skip};
use tokio::process::{Child, Command};

use super::rotation::{NAME, Scenario, call_each};
use super::{dig, free_address, installed, start};

/// Starts a cluster, and returns it with its DNS addresses and a port for the instances.
async fn cluster(nodes: usize) -> (Cluster, Vec<SocketAddr>, u16) {
    let (mut cluster, servers) =
        (Cluster::prepare(nodes), (0..nodes).map(|_| free_address()).collect::<Vec<_>>());
    start(&mut cluster, &servers).await;
    (cluster, servers, ports::reserve())
}

/// Starts a program in the foreground, with the path of its configuration appended to the last argument.
fn spawn(program: &Path, arguments: &[&str], folder: &Path, configuration: &str) -> Child {
    let (file, (last, others)) = (folder.join("client.conf"), arguments.split_last().unwrap());
    fs::write(&file, configuration).unwrap();
    let log = fs::File::create(folder.join("client.log")).unwrap();
    let mut command = Command::new(program);
    command.args(others).arg(format!("{last}{}", file.display())).current_dir(folder);
    command
        .stdin(Stdio::null())
        .stdout(log.try_clone().unwrap())
        .stderr(log)
        .kill_on_drop(true)
        .spawn()
        .unwrap()
}

/// Without EDNS, 40 addresses are truncated and need a second query over TCP.
async fn call_with_dig(server: SocketAddr, port: u16) -> Result<Vec<u8>> {
    // A resolver that got NXDOMAIN for AAAA would also deny the A records.
    let output = dig(server, &format!("+short +noedns {NAME} AAAA {NAME} A")).await?;
    let addresses = output.lines().filter_map(|line| Some(SocketAddr::new(line.parse().ok()?, port)));
    call_each(addresses).await
}

#[tokio::test]
async fn dig_follows_a_service() {
    let Some(_) = installed("dig") else { return };
    let (mut cluster, servers, port) = cluster(1).await;
    let call = async || call_with_dig(servers[0], port).await;
    Scenario { port, call, restarts_nodes: false }.run(&mut cluster).await;
}

#[tokio::test]
async fn dnsmasq_follows_a_service() {
    let Some((dnsmasq, _)) = installed("dnsmasq").zip(installed("dig")) else { return };
    let ((mut cluster, servers, port), own) = (cluster(3).await, free_address());
    let mut configuration =
        format!("no-resolv\nno-hosts\nbind-interfaces\nlisten-address=127.0.0.1\nport={}\n", own.port());
    for server in servers {
        writeln!(configuration, "server=/coracle/{}#{}", server.ip(), server.port()).unwrap();
    }
    let _dnsmasq = spawn(&dnsmasq, &["--no-daemon", "--conf-file="], cluster.folder(), &configuration);
    let call = async || call_with_dig(own, port).await;
    Scenario { port, call, restarts_nodes: true }.run(&mut cluster).await;
}

#[tokio::test]
async fn haproxy_follows_a_service() {
    let Some(haproxy) = installed("haproxy") else { return };
    let ((mut cluster, servers, port), own) = (cluster(3).await, free_address());
    let mut configuration = format!(
        "defaults\n mode http\n retries 0\n timeout connect 30s\n timeout client 30s\n timeout server 30s\n\
         listen web\n bind {own}\n balance roundrobin\n\
         server-template web 50 _http._tcp.{NAME} resolvers coracle init-addr none resolve-opts allow-dup-ip\n\
         resolvers coracle\n accepted_payload_size 65535\n"
    );
    for (index, server) in servers.iter().enumerate() {
        writeln!(configuration, " nameserver n{index} tcp@{server}").unwrap();
    }
    let _haproxy = spawn(&haproxy, &["-db", "-f", ""], cluster.folder(), &configuration);
    let call = async || call_each([own]).await;
    Scenario { port, call, restarts_nodes: true }.run(&mut cluster).await;
}

#[tokio::test]
async fn nginx_follows_a_service() {
    let Some(nginx) = installed("nginx") else { return };
    let ((mut cluster, servers, port), own) = (cluster(3).await, free_address());
    let folders =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|it| format!("{it}_temp_path temp;"));
    let configuration = format!(
        "daemon off; master_process off; pid nginx.pid; events {{}}
         http {{ access_log off; {} resolver {};
           server {{ listen {own}; location / {{
             set $web {NAME}; proxy_pass http://$web:{port}; proxy_next_upstream off; }} }} }}",
        folders.concat(),
        servers.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
    );
    let _nginx = spawn(&nginx, &["-e", "stderr", "-p", ".", "-c", ""], cluster.folder(), &configuration);
    let call = async || call_each([own]).await;
    Scenario { port, call, restarts_nodes: true }.run(&mut cluster).await;
}

/// glibc queries only port 53 of the servers in `/etc/resolv.conf`, so this test runs itself again in its own network
/// and mount namespace.
#[tokio::test]
async fn glibc_follows_a_service() {
    const INSIDE: &str = "DNS_TEST_IS_IN_NAMESPACE";
    const SETUP: &str = "ip link set lo up && mount --bind resolv.conf /etc/resolv.conf &&
        mount --bind nsswitch.conf /etc/nsswitch.conf && exec \"$@\"";
    let servers = [1, 2, 3].map(|host| SocketAddr::from(([127, 0, 53, host], 53)));
    if std::env::var_os(INSIDE).is_some() {
        let (mut cluster, port) = (Cluster::prepare(3), ports::reserve());
        start(&mut cluster, &servers).await;
        let call = async || call_each(tokio::net::lookup_host((NAME, port)).await?).await;
        return Scenario { port, call, restarts_nodes: true }.run(&mut cluster).await;
    }
    let folder = tempfile::tempdir().unwrap();
    let resolvers = servers.map(|server| format!("nameserver {}\n", server.ip())).concat();
    fs::write(folder.path().join("resolv.conf"), resolvers).unwrap();
    fs::write(folder.path().join("nsswitch.conf"), "hosts: dns\n").unwrap();
    let in_namespace = || {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net", "--mount", "sh", "-c", SETUP, "sh"]).current_dir(&folder);
        command
    };
    if !in_namespace().arg("true").output().await.is_ok_and(|it| it.status.success()) {
        return skip::missing("network and mount namespaces, and `ip` (iproute2)");
    }
    let mut command = in_namespace();
    command.arg(std::env::current_exe().unwrap()).args(["--exact", "dns::clients::glibc_follows_a_service"]);
    let program = fs::canonicalize(coracle_tests::program::path()).unwrap();
    let output = command.env(INSIDE, "1").env("CORACLE_BIN", program).output().await.unwrap();
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && printed.contains(" 1 passed"), "{printed}");
}
