//! Tests rotation, host names and search domains with dig, dnsmasq, HAProxy, nginx and the glibc resolver.

use std::fmt::Write as _;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Result, ensure};
use coracle_test_support::{ports, skip, wait};
use coracle_tests::cluster::Cluster;
use tokio::process::{Child, Command};

use super::rotation::{NAME, Scenario, call_each};
use super::{dig, free_address, installed, start};

const INSIDE: &str = "CORACLE_TEST_IS_IN_NAMESPACE";

/// Starts a cluster, and returns it with its DNS addresses and a port for the instances.
async fn cluster(nodes: usize) -> (Cluster, Vec<SocketAddr>, u16) {
    let mut cluster = Cluster::prepare(nodes);
    let servers = (0..nodes).map(|_| free_address()).collect::<Vec<_>>();
    start(&mut cluster, &servers).await;
    (cluster, servers, ports::reserve())
}

/// Starts a program in the foreground, with the path of its configuration appended to the last argument.
fn spawn(program: &Path, arguments: &[&str], folder: &Path, configuration: &str) -> Child {
    let file = folder.join("client.conf");
    let (last, others) = arguments.split_last().unwrap();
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
    let (mut cluster, servers, port) = cluster(3).await;
    let own = free_address();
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
    let (mut cluster, servers, port) = cluster(3).await;
    let own = free_address();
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
    let (mut cluster, servers, port) = cluster(3).await;
    let own = free_address();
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

#[tokio::test]
async fn glibc_follows_a_service() {
    let servers = [1, 2, 3].map(|host| SocketAddr::from(([127, 0, 53, host], 53)));
    if std::env::var_os(INSIDE).is_none() {
        let resolvers = servers.map(|server| format!("nameserver {}\n", server.ip())).concat();
        return run_in_namespace("glibc_follows_a_service", &resolvers).await;
    }
    let mut cluster = Cluster::prepare(3);
    let port = ports::reserve();
    start(&mut cluster, &servers).await;
    let call = async || call_each(tokio::net::lookup_host((NAME, port)).await?).await;
    Scenario { port, call, restarts_nodes: true }.run(&mut cluster).await;
}

#[tokio::test]
async fn host_names_and_other_search_domains_resolve() {
    let [Some(dnsmasq), Some(haproxy), Some(nginx), Some(_)] =
        ["dnsmasq", "haproxy", "nginx", "curl"].map(installed)
    else {
        return;
    };
    if std::env::var_os(INSIDE).is_none() {
        let resolvers = "nameserver 127.0.0.1\nsearch service.coracle corp.test\noptions ndots:5\n";
        return run_in_namespace("host_names_and_other_search_domains_resolve", resolvers).await;
    }
    let mut cluster = Cluster::prepare(1);
    let server = free_address();
    let token_file = cluster.folder().join("admin.token");
    let admin = format!("--admin-token-file={}", token_file.display());
    cluster.nodes[0].add_args(&["--dns-recursors=127.0.0.1".to_owned(), "--dns-role=dns".to_owned(), admin]);
    start(&mut cluster, &[server]).await;
    let bearer = format!("Bearer {}", fs::read_to_string(token_file).unwrap().trim());
    for (path, body) in [
        ("/v1/auth/roles/dns", r#"{"allow":["read services/web"]}"#),
        ("/v1/services/web/instances/a", r#"{"address":"mail.corp.test"}"#),
    ] {
        cluster.nodes[0].http().put(path, body).header("authorization", &bearer).expect(201).await;
    }
    let folders = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let zones = format!(
        "no-resolv\nno-hosts\nlocal=/test/\nhost-record=mail.corp.test,127.0.0.9\nserver=/coracle/127.0.0.1#{}\n",
        server.port()
    );
    let _dnsmasq = spawn(&dnsmasq, &["--no-daemon", "--conf-file="], folders[0].path(), &zones);
    let proxy = format!(
        "listen web\n bind 127.0.0.1:81\n server web web.service.coracle:80 resolvers coracle init-addr none\n\
         resolvers coracle\n nameserver n tcp@{server}\n"
    );
    let _haproxy = spawn(&haproxy, &["-db", "-f", ""], folders[1].path(), &proxy);
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|it| format!("{it}_temp_path temp;"))
        .concat();
    let sites = format!(
        "daemon off; master_process off; user root; pid nginx.pid; events {{}}
         http {{ access_log off; {temporary} resolver {server};
           server {{ listen 127.0.0.9:80; return 200 reached; }}
           server {{ listen 127.0.0.1:82; location / {{ set $web web.service.coracle; proxy_pass http://$web; }} }} }}"
    );
    let _nginx = spawn(&nginx, &["-e", "stderr", "-p", ".", "-c", ""], folders[2].path(), &sites);
    for host in ["mail", "mail.corp.test", "web", "web.service.coracle", "127.0.0.1:81", "127.0.0.1:82"] {
        wait::until(host, || async {
            let output = Command::new("curl").args(["-sS", "--noproxy", "*", host]).output().await?;
            ensure!(output.stdout == b"reached", "{output:?}");
            Ok(())
        })
        .await;
    }
}

/// glibc queries only port 53 of the servers in `/etc/resolv.conf`, so its tests run themselves again in their own network
/// and mount namespace.
async fn run_in_namespace(test: &str, resolvers: &str) {
    const SETUP: &str = "ip link set lo up && mount --bind resolv.conf /etc/resolv.conf &&
        mount --bind nsswitch.conf /etc/nsswitch.conf && exec \"$@\"";
    let folder = tempfile::tempdir().unwrap();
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
    command.arg(std::env::current_exe().unwrap()).args(["--exact", &format!("dns::clients::{test}")]);
    let program = fs::canonicalize(coracle_tests::program::path()).unwrap();
    let output = command.env(INSIDE, "1").env("CORACLE_BIN", program).output().await.unwrap();
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{printed}");
    assert!(printed.contains(" 1 passed"), "{printed}");
}
