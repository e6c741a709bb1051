//! Opens a node's ports for clients, metrics and DNS, and chooses its peer port.

use coracle_dns::DnsListener;
use coracle_host::config::{ClientPort, Config};
use coracle_http::ProbeListener;
use coracle_raft::StartError;
use coracle_raft::transport::tls::Acceptor;
use tokio::net::{TcpListener, TcpSocket};

use crate::error::RunError;

/// Opens the ports of `--metrics-listen`. `main` is the acceptor of the first client port.
pub async fn probes(config: &Config, main: &Acceptor) -> Result<Vec<ProbeListener>, RunError> {
    let mut ports = Vec::new();
    for &ClientPort { address, is_tls } in &config.metrics_listen {
        let failed = |reason| RunError::MetricsListen { address, reason };
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        let listen = listener.local_addr().map_err(failed)?;
        tracing::info!(%listen, "serving health and metrics");
        let acceptor = if is_tls == Some(true) {
            main.clone().for_metrics(config.metrics_check_address)
        } else {
            Acceptor::plain()
        };
        ports.push(ProbeListener::listen(listener, acceptor));
    }
    Ok(ports)
}

/// Replaces port 0 in `--peer-listen` with a free port. The returned socket reserves it until the node listens there.
pub fn choose_peer_port(config: &mut Config) -> Result<Option<TcpSocket>, StartError> {
    let address = config.peer_listen;
    if address.port() != 0 {
        return Ok(None);
    }
    let mut bind = || {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        config.peer_listen = socket.local_addr()?;
        // Only Linux lets a listener share its address with such a socket.
        Ok(cfg!(target_os = "linux").then_some(socket))
    };
    bind().map_err(|reason| StartError::Listen { address, reason })
}

/// Opens the ports of `--listen` and `--etcd-listen`, and replaces port 0 in the former. `main` is its acceptor.
pub async fn clients(config: &mut Config, main: &Acceptor) -> Result<Vec<(TcpListener, Acceptor)>, RunError> {
    let address = config.listen;
    let failed = |reason| RunError::Listen { address, reason };
    let listener = TcpListener::bind(address).await.map_err(failed)?;
    config.listen = listener.local_addr().map_err(failed)?;
    let mut ports = vec![(listener, main.clone())];
    for &ClientPort { address, is_tls } in &config.etcd_listen {
        let failed = |reason| RunError::EtcdListen { address, reason };
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        let listen = listener.local_addr().map_err(failed)?;
        let acceptor = if is_tls == Some(false) { Acceptor::plain() } else { main.clone() };
        tracing::info!(%listen, tls = acceptor.is_tls(), "serving an additional client port for etcd clients");
        ports.push((listener, acceptor));
    }
    Ok(ports)
}

/// Opens the port of `--dns-listen`.
pub async fn dns(config: &Config) -> Result<Option<DnsListener>, RunError> {
    let Some(address) = config.dns_listen else { return Ok(None) };
    let listener =
        DnsListener::bind(address, config).await.map_err(|reason| RunError::DnsListen { address, reason })?;
    tracing::info!(listen = %listener.address(), domain = config.dns_domain, "serving DNS");
    Ok(Some(listener))
}
