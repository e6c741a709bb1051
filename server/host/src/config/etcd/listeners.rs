//! Translates etcd's URLs to addresses, TLS settings and the initial cluster.
//!
//! As in etcd, only a URL's scheme decides whether its port uses TLS.

use std::collections::BTreeMap;
use std::net::{Ipv6Addr, UdpSocket};

use coracle_raft::transport::tls::tls12_cipher_suites;

use super::translate::Translation;
use crate::config::address_syntax;

#[derive(Debug, Clone, PartialEq, Eq)]
struct Url {
    is_tls: bool,
    /// `host:port`, as written.
    address: String,
}

impl Url {
    fn parse(flag: &str, text: &str) -> Result<Self, String> {
        let wrong = || {
            format!(
                "--{flag} takes URLs such as http://10.0.0.1:2379, with http or https and a port value={text:?}"
            )
        };
        let (scheme, address) = text.trim().trim_end_matches('/').split_once("://").ok_or_else(wrong)?;
        let address = address.to_owned();
        let scheme = scheme.to_ascii_lowercase();
        // An empty host stands for all interfaces.
        let named = if address.starts_with(':') { format!("0.0.0.0{address}") } else { address };
        if !matches!(scheme.as_str(), "http" | "https") || address_syntax::peer(&named).is_err() {
            return Err(wrong());
        }
        Ok(Self { is_tls: scheme == "https", address: named })
    }

    fn port(&self) -> Option<&str> {
        self.address.rsplit(':').next()
    }

    fn is_loopback(&self) -> bool {
        ["localhost:", "127.", "[::1]:"].iter().any(|start| self.address.starts_with(start))
    }
}

impl std::fmt::Display for Url {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}://{}", if self.is_tls { "https" } else { "http" }, self.address)
    }
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// The distinct TCP URLs in a flag, or in `default` if it has no URL.
fn urls(out: &mut Translation, flag: &str, default: &str) -> Result<Vec<Url>, String> {
    let list = out.input.get(flag).filter(|list| items(list).next().is_some()).unwrap_or(default).to_owned();
    let mut urls = Vec::new();
    for item in items(&list) {
        if item.starts_with("unix:") || item.starts_with("unixs:") {
            out.warn(format!(
                "a URL in --{flag} is ignored, because Unix sockets are not supported url={item}"
            ));
        } else {
            urls.extend(Some(Url::parse(flag, item)?).filter(|url| !urls.contains(url)));
        }
    }
    if urls.is_empty() && !default.is_empty() {
        return Err(format!(
            "--{flag} needs a URL with http or https: Unix sockets are not supported value={list:?}"
        ));
    }
    Ok(urls)
}

/// etcd uses no generated certificate if one is given, or if no URL needs one.
pub fn drop_unused_auto_tls(out: &mut Translation) {
    for (flag, certificate, ports) in [
        ("auto-tls", "cert-file", "listen-client-urls"),
        ("peer-auto-tls", "peer-cert-file", "listen-peer-urls"),
    ] {
        let has_tls = out.input.get(ports).is_some_and(|list| list.to_lowercase().contains("https:"));
        if out.input.is_true(flag) && (!has_tls || out.input.get(certificate).is_some()) {
            out.input.values.remove(flag);
            let reason = if has_tls {
                format!("--{certificate} is set")
            } else {
                format!("--{ports} has no https URL")
            };
            out.warn(format!("--{flag} is ignored, because {reason}"));
        }
    }
}

/// Go listens on IPv6 too if the address is `0.0.0.0`. A port from which the advertised address must be derived stays
/// as it is, because that address would change to IPv6.
fn dual_stack(mut ports: Vec<Url>, is_advertised: bool) -> Vec<Url> {
    for url in ports.iter_mut().filter(|_| is_advertised) {
        if let Some(port) = url.address.strip_prefix("0.0.0.0:").filter(|_| has_dual_stack()) {
            url.address = format!("[::]:{port}");
        }
    }
    ports
}

/// Whether this machine has IPv6, and a socket on `[::]` accepts IPv4 too.
fn has_dual_stack() -> bool {
    let socket =
        UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).and_then(|_| UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)));
    socket.is_ok_and(|socket| rustix::net::sockopt::ipv6_v6only(&socket) == Ok(false))
}

fn require(out: &Translation, cause: &str, flags: &[&str]) -> Result<(), String> {
    let missing = flags.iter().find(|flag| out.input.get(flag).is_none());
    missing.map_or(Ok(()), |flag| Err(format!("{cause} needs --{flag}")))
}

pub fn clients(out: &mut Translation) -> Result<(), String> {
    const LISTEN: &str = "listen-client-urls";
    let advertised = urls(out, "advertise-client-urls", "")?;
    let grpc = urls(out, LISTEN, "http://localhost:2379")?;
    // On these ports, etcd reaches its keys only through the gateway, which is a client of a gRPC port.
    let has_gateway = out.input.get("enable-grpc-gateway") != Some("false");
    let (http, probes): (Vec<_>, Vec<_>) = urls(out, "listen-client-http-urls", "")?
        .into_iter()
        .partition(|url| has_gateway && (url.is_tls || grpc.iter().any(|port| !port.is_tls)));

    for url in &probes {
        out.warn(format!("this port of --listen-client-http-urls serves only health and metrics url={url}"));
    }
    if !has_gateway {
        out.warn("--enable-grpc-gateway=false is ignored for --listen-client-urls: they serve JSON with the same access control as gRPC");
    }

    let mut ports = dual_stack([grpc, http].concat(), !advertised.is_empty());
    // The first port is --listen, which uses TLS if any port does, and from which a missing advertised URL is derived.
    ports.sort_by_key(|url| (!url.is_tls, url.is_loopback()));
    out.set(LISTEN, &ports[0].address);
    out.set_other(LISTEN, "etcd_listen", ports[1..].iter().map(Url::to_string).collect::<Vec<_>>().join(","));

    if let Some(url) = advertised.iter().min_by_key(|url| url.is_loopback()) {
        out.set("advertise-client-urls", url.to_string());
        if advertised.len() > 1 {
            out.warn(format!("only one of --advertise-client-urls is advertised url={url}"));
        }
    }

    let hosts = out.input.get("host-whitelist").unwrap_or("*").to_owned();
    out.set("host-whitelist", hosts);
    if out.input.get("cert-file").is_some() || out.input.is_true("client-cert-auth") {
        for url in ports.iter().filter(|url| !url.is_tls) {
            out.warn(format!("this client port has neither TLS nor client certificates, because its URL begins with http url={url}"));
        }
    }

    metrics(out, probes, ports[0].is_tls)?;
    if ports[0].is_tls { client_tls(out) } else { Ok(()) }
}

fn client_tls(out: &mut Translation) -> Result<(), String> {
    require(out, "an https URL in --listen-client-urls", &["cert-file", "key-file"])?;
    for flag in ["cert-file", "key-file", "trusted-ca-file"] {
        out.copy(flag);
    }

    if out.input.is_true("client-cert-auth") {
        require(out, "--client-cert-auth", &["trusted-ca-file"])?;
        out.set("client-cert-auth", "true");
    }
    if out.input.get("trusted-ca-file").is_some() {
        out.set_other("trusted-ca-file", "tls_client_auth", "required");
    }
    if out.input.get("client-crl-file").is_some() {
        require(out, "--client-crl-file", &["trusted-ca-file"])?;
        out.copy("client-crl-file");
    }

    match (out.input.get("tls-min-version"), out.input.get("cipher-suites")) {
        (Some("TLS1.3"), _) => out.set("tls-min-version", "none"),
        (None | Some("TLS1.2"), None) => {}
        (None | Some("TLS1.2"), Some(list)) => {
            // Go also has names without the hash for the ChaCha20 suites.
            let is_listed =
                |suite: &&str| items(list).any(|it| it == *suite || format!("{it}_SHA256") == *suite);
            let allowed: Vec<_> = tls12_cipher_suites().into_iter().filter(is_listed).collect();
            if allowed.is_empty() {
                out.warn("clients need TLS 1.3, because --cipher-suites has no supported suite of TLS 1.2");
            }
            out.set("cipher-suites", if allowed.is_empty() { "none".to_owned() } else { allowed.join(",") });
        }
        (Some(other), _) => {
            return Err(format!("--tls-min-version must be TLS1.2 or TLS1.3 value={other:?}"));
        }
    }
    Ok(())
}

/// Sets the metrics ports: those of the flag, and `more`.
fn metrics(out: &mut Translation, more: Vec<Url>, has_tls: bool) -> Result<(), String> {
    const SKIP: &str = "skip-client-san-verification";
    out.set("metrics", "true");
    let own = urls(out, "listen-metrics-urls", "")?;
    if own.iter().any(|url| url.is_tls) && !out.input.is_true(SKIP) {
        out.set(SKIP, "true");
    }
    let ports = dual_stack([own, more].concat(), true);
    if let Some(url) = ports.iter().find(|url| url.is_tls && !has_tls) {
        return Err(format!(
            "a metrics port cannot use TLS unless one of --listen-client-urls does url={url}"
        ));
    }
    if !ports.is_empty() {
        let spell = |url: Url| if url.is_tls { url.to_string() } else { url.address };
        out.set("listen-metrics-urls", ports.into_iter().map(spell).collect::<Vec<_>>().join(","));
    }
    Ok(())
}

pub fn peers(out: &mut Translation, name: &str, is_first_start: bool) -> Result<(), String> {
    let members = initial_cluster(out)?;
    let advertised = urls(out, "initial-advertise-peer-urls", "")?;
    // The list may have a host name where the flag has an address. At first, the others know only what is listed.
    let listed = members.get(name).filter(|listed| is_first_start || advertised.contains(listed));
    if let Some(listed) = listed.filter(|listed| !advertised.is_empty() && !advertised.contains(listed)) {
        out.warn(format!("--initial-advertise-peer-urls differs from --initial-cluster, whose URL is used until the next start url={listed}"));
    }
    let own = listed.or(advertised.iter().min_by_key(|url| url.is_loopback()));

    let ports = dual_stack(urls(out, "listen-peer-urls", "http://localhost:2380")?, own.is_some());
    let mismatch =
        |url: &&Url| (Some(*url) != own, own.is_some_and(|own| own.port() != url.port()), url.is_loopback());
    let port = ports.iter().min_by_key(mismatch).expect("there is a default");
    out.set("listen-peer-urls", &port.address);
    if ports.len() > 1 {
        out.warn(format!("only one of --listen-peer-urls is used url={port}"));
    }
    if let Some(own) = own {
        out.set("initial-advertise-peer-urls", &own.address);
    }

    let in_use = members.values().filter(|_| is_first_start);
    if let Some(other) = in_use.chain(own).find(|url| url.is_tls != port.is_tls) {
        return Err(format!("all peer URLs must use the same scheme listen={port} other={other}"));
    }

    if port.is_tls {
        peer_tls(out)?;
    } else if out.input.get("peer-cert-file").is_some() || out.input.is_true("peer-client-cert-auth") {
        out.warn(format!(
            "the peer port has neither TLS nor certificates, because its URL begins with http url={port}"
        ));
    }

    if !is_first_start {
        return Ok(());
    }
    if !members.is_empty() && listed.is_none() {
        return Err(format!("--initial-cluster must list this member's --name name={name}"));
    }
    first_start(out, name, &members)
}

fn peer_tls(out: &mut Translation) -> Result<(), String> {
    require(
        out,
        "an https URL in --listen-peer-urls",
        &["peer-cert-file", "peer-key-file", "peer-trusted-ca-file"],
    )?;
    for flag in ["peer-cert-file", "peer-key-file", "peer-trusted-ca-file", "peer-crl-file"] {
        out.copy(flag);
    }

    if !out.input.is_true("peer-skip-client-san-verification") {
        out.set("peer-skip-client-san-verification", "true");
        let gates = out.input.get("feature-gates").unwrap_or_default();
        if gates.contains("SetMemberLocalAddr=true") || out.input.is_true("set-member-localaddr") {
            out.warn("SetMemberLocalAddr is not supported, so peers reject this node unless its certificate names the source address of its route to them: add that address, or set --peer-skip-client-san-verification on all members".to_owned());
        }
    }
    Ok(())
}

/// One URL for each name in `--initial-cluster`. Every member chooses the same one.
fn initial_cluster(out: &Translation) -> Result<BTreeMap<String, Url>, String> {
    let mut all = Vec::new();
    for item in items(out.input.get("initial-cluster").unwrap_or_default()) {
        let wrong = || format!("--initial-cluster takes items such as a=http://10.0.0.1:2380 value={item:?}");
        let (name, url) = item.split_once('=').ok_or_else(wrong)?;
        all.push((name.trim().to_owned(), Url::parse("initial-cluster", url)?));
    }
    // The last URL of a name stays in the map.
    all.sort_by_key(|(_, url)| std::cmp::Reverse((url.is_loopback(), url.address.clone())));
    Ok(all.into_iter().collect())
}

fn first_start(out: &mut Translation, name: &str, members: &BTreeMap<String, Url>) -> Result<(), String> {
    let others: Vec<_> =
        members.iter().filter(|(it, _)| *it != name).map(|(_, url)| url.address.as_str()).collect();
    match out.input.get("initial-cluster-state").unwrap_or("new") {
        "new" if others.is_empty() => {}
        "new" => {
            let list: Vec<_> = members.iter().map(|(name, url)| format!("{name}={}", url.address)).collect();
            let token = out.input.get("initial-cluster-token").unwrap_or("etcd-cluster").to_owned();
            out.set("initial-cluster", list.join(","));
            out.set("initial-cluster-token", token);
        }
        "existing" if others.is_empty() => {
            return Err("--initial-cluster-state is existing, but the data directory is empty and --initial-cluster lists no other member: use new to bootstrap a cluster".into());
        }
        "existing" => out.set("initial-cluster-state", others.join(",")),
        other => return Err(format!("--initial-cluster-state must be new or existing value={other:?}")),
    }
    Ok(())
}
