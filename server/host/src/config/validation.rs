//! Validates individual settings beyond their type, and warns about accepted settings that are probably mistakes.

use coracle_api::{ByteSize, Limit, Span};
use coracle_raft::transport::tls::tls12_cipher_suites;

use super::legacy::LegacySettings;
use super::value::SettingValue;
use super::{Config, address_syntax};
use crate::logging::filter;

/// Rejects 0, which in other programs often means "no limit".
pub fn positive<T: SettingValue + Default + PartialEq>(_: &LegacySettings, text: &str) -> Result<T, String> {
    let zero = "must be greater than 0, which does not mean unlimited; omit the setting for the default";
    Some(T::read(text)?).filter(|value| *value != T::default()).ok_or_else(|| zero.to_owned())
}

pub fn period(_: &LegacySettings, text: &str) -> Result<Span, String> {
    Some(Span::read(text)?)
        .filter(|span| span.as_millis() >= 1000)
        .ok_or_else(|| "must be at least 1s".to_owned())
}

pub fn segment(_: &LegacySettings, text: &str) -> Result<Option<ByteSize>, String> {
    match SettingValue::read(text)? {
        Some(ByteSize(bytes)) if !(8192..1 << 32).contains(&bytes) || !bytes.is_multiple_of(4096) => {
            Err("must be a multiple of 4KiB, at least 8KiB and below 4GiB, such as 16MiB".to_owned())
        }
        size => Ok(size),
    }
}

pub fn peer(_: &LegacySettings, text: &str) -> Result<Option<String>, String> {
    Option::<String>::read(text)?.map(|peer| address_syntax::peer(&peer).map(|()| peer)).transpose()
}

pub fn peers(_: &LegacySettings, text: &str) -> Result<Vec<String>, String> {
    let peers = Vec::<String>::read(text)?;
    peers.iter().try_for_each(|peer| address_syntax::peer(peer)).map(|()| peers)
}

pub fn ciphers(_: &LegacySettings, text: &str) -> Result<Option<Vec<String>>, String> {
    let listed = Option::<Vec<String>>::read(text)?;
    let known = tls12_cipher_suites();
    match &listed {
        Some(listed)
            if listed != &["none"] && !listed.iter().all(|suite| known.contains(&suite.as_str())) =>
        {
            Err(format!("expected none, or some of {}", known.join(", ")))
        }
        _ => Ok(listed),
    }
}

pub fn base_url(_: &LegacySettings, text: &str) -> Result<Option<String>, String> {
    Option::<String>::read(text)?.map(|url| address_syntax::base_url(&url).map(|()| url)).transpose()
}

pub fn urls(_: &LegacySettings, text: &str) -> Result<Vec<String>, String> {
    let urls = Vec::<String>::read(text)?;
    for url in &urls {
        address_syntax::url(url).map_err(|reason| format!("{reason}; separate several URLs with commas"))?;
    }
    Ok(urls)
}

pub fn log_level(_: &LegacySettings, text: &str) -> Result<String, String> {
    filter::read(&String::read(text)?)
}

pub fn warnings(config: &Config) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut warn = |is_so: bool, message: &str| warnings.extend(is_so.then(|| message.to_owned()));

    warn_of_access(config, &mut warn);
    warn_of_backups(config, &mut warn);
    warn_of_wildcard_addresses(config, &mut warn);
    warn_of_limits(config, &mut warn);
    warn_of_trace_export(config, &mut warn);

    warnings.extend(filter::warnings(&config.log_level));
    warnings
}

fn warn_of_access(config: &Config, warn: &mut impl FnMut(bool, &str)) {
    warn(
        config.is_given("cluster_token") && config.initial_cluster.0.len() < 2,
        "--cluster-token does nothing unless --initial-cluster lists several members, and it is not a password",
    );
    warn(
        config.tls_client_ca.is_some() && !config.is_given("tls_client_auth"),
        "--tls-client-ca alone does not request client certificates: add --tls-client-auth required",
    );

    warn(
        config.is_given("trusted_proxy_header") && config.trusted_proxy.is_empty(),
        "--trusted-proxy-header does nothing without --trusted-proxy",
    );
    warn(
        config.trusted_proxy.has_every_address(),
        "--trusted-proxy includes every address, so any client can forge its own and evade login throttling: list only the proxies",
    );
    warn(
        config.cluster_token.is_empty(),
        "--cluster-token is empty, which is not the same as the default token",
    );
}

fn warn_of_backups(config: &Config, warn: &mut impl FnMut(bool, &str)) {
    warn(
        config.snapshot_dir.is_none()
            && (config.is_given("snapshot_every") || config.is_given("snapshot_keep")),
        "no backups are saved: --snapshot-every and --snapshot-keep do nothing without --snapshot-dir",
    );
    warn(
        config.snapshot_dir.as_ref().is_some_and(|dir| dir.starts_with(&config.data)),
        "--snapshot-dir is inside --data: if the data directory is lost, the backups are lost with it",
    );
}

fn warn_of_wildcard_addresses(config: &Config, warn: &mut impl FnMut(bool, &str)) {
    for (flag, advertised) in [("url", &config.advertise_url), ("peer", &config.advertise_peer)] {
        let address =
            advertised.as_deref().and_then(|advertised| advertised.rsplit("://").next()).unwrap_or_default();
        warn(
            address.starts_with("0.0.0.0") || address.starts_with("[::]"),
            &format!(
                "other machines cannot reach this node at {address}: omit --advertise-{flag}, or set it to this machine's name or address"
            ),
        );
    }
    warn(
        config
            .initial_cluster
            .0
            .iter()
            .any(|member| member.peer.starts_with("0.0.0.0:") || member.peer.starts_with("[::]:")),
        "other machines cannot reach a member at 0.0.0.0 or [::]: use its machine's name or address in --initial-cluster",
    );
}

fn warn_of_limits(config: &Config, warn: &mut impl FnMut(bool, &str)) {
    warn(
        config.quota.0 <= 8192,
        "--quota is too small to be useful: a number without a unit is bytes, so write a unit, as in 2GiB",
    );
    for (flag, is_zero) in [
        ("max-waiters", config.max_waiters == 0),
        ("max-streams", config.max_streams == 0),
        ("max-unsent", config.max_unsent == Some(ByteSize(0))),
    ] {
        warn(is_zero, &format!("--{flag} 0 means none, not unlimited; for no limit, use a large value"));
    }
    for (flag, is_zero) in [
        ("history-age", config.history_age == Limit::At(Span::ZERO)),
        ("history-count", config.history_count == Limit::At(0)),
        ("history-bytes", config.history_bytes == Limit::At(ByteSize(0))),
    ] {
        warn(is_zero, &format!("--{flag} 0 means none, not unlimited; for no limit, use --{flag} unlimited"));
    }
}

fn warn_of_trace_export(config: &Config, warn: &mut impl FnMut(bool, &str)) {
    for name in ["sample", "headers", "resource", "ca"] {
        let is_idle = config.otlp.is_none() && config.is_given(&format!("otlp_{name}"));
        warn(is_idle, &format!("--otlp-{name} does nothing without --otlp"));
    }
    warn(
        config.otlp.as_ref().is_some_and(|url| url.contains(":4317/")),
        "port 4317 is usually a collector's gRPC port, but --otlp uses HTTP, which is usually on port 4318",
    );
}
