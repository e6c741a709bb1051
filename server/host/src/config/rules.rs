//! What single settings must be beyond their type, and settings that are taken but hardly do what is meant.

use coracle_api::{ByteSize, Span};

use super::former::Former;
use super::text::Text;
use super::{Config, places};
use crate::telemetry::filter;

/// Elsewhere 0 often means no limit.
pub fn positive<T: Text + Default + PartialEq>(_: &Former, text: &str) -> Result<T, String> {
    let zero = "0 would allow nothing: give more, or leave it out for the default";
    Some(T::read(text)?).filter(|value| *value != T::default()).ok_or_else(|| zero.to_owned())
}

pub fn period(_: &Former, text: &str) -> Result<Span, String> {
    Some(Span::read(text)?).filter(|span| span.as_millis() >= 1000).ok_or_else(|| "at least 1s".to_owned())
}

pub fn segment(_: &Former, text: &str) -> Result<Option<ByteSize>, String> {
    match Text::read(text)? {
        Some(ByteSize(bytes)) if !(8192..1 << 32).contains(&bytes) || !bytes.is_multiple_of(4096) => {
            Err("a multiple of 4KiB, at least 8KiB and below 4GiB, such as 16MiB".to_owned())
        }
        size => Ok(size),
    }
}

pub fn peer(_: &Former, text: &str) -> Result<Option<String>, String> {
    Option::<String>::read(text)?.map(|peer| places::peer(&peer).map(|()| peer)).transpose()
}

pub fn base_url(_: &Former, text: &str) -> Result<Option<String>, String> {
    Option::<String>::read(text)?.map(|url| places::base_url(&url).map(|()| url)).transpose()
}

pub fn urls(_: &Former, text: &str) -> Result<Vec<String>, String> {
    let urls = Vec::<String>::read(text)?;
    for url in &urls {
        places::url(url).map_err(|reason| format!("{reason}; several have commas between"))?;
    }
    Ok(urls)
}

pub fn log_level(_: &Former, text: &str) -> Result<String, String> {
    filter::read(&String::read(text)?)
}

pub fn warnings(config: &Config) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut warn = |is_so: bool, words: &str| warnings.extend(is_so.then(|| words.to_owned()));
    warn(
        config.is_given("cluster_token") && config.initial_cluster.0.len() < 2,
        "--cluster-token does nothing without an --initial-cluster of several, and is no password",
    );
    warn(
        config.tls_client_ca.is_some() && !config.is_given("tls_client_auth"),
        "--tls-client-ca alone asks no client for a certificate: add --tls-client-auth required",
    );
    warn(
        config.peer_allow_plain
            && config.peer_secret_file.is_none()
            && config.default_peer_secret_file.is_none()
            && config.peer_tls_cert.is_none(),
        "--peer-allow-plain does nothing without --peer-secret-file or --peer-tls-cert",
    );
    warn(
        config.cluster_token.is_empty(),
        "--cluster-token is empty, which is another token than the default",
    );
    warn(
        config.snapshot_dir.is_none()
            && (config.is_given("snapshot_every") || config.is_given("snapshot_keep")),
        "no backups are saved: --snapshot-every and --snapshot-keep do nothing without --snapshot-dir",
    );
    warn(
        config.snapshot_dir.as_ref().is_some_and(|dir| dir.starts_with(&config.data)),
        "--snapshot-dir lies within --data: the backups are lost together with what they are for",
    );
    for (flag, told) in [("url", &config.advertise_url), ("peer", &config.advertise_peer)] {
        let address = told.as_deref().and_then(|told| told.rsplit("://").next()).unwrap_or_default();
        warn(
            address.starts_with("0.0.0.0") || address.starts_with("[::]"),
            &format!(
                "no other machine reaches this one at {address}: leave --advertise-{flag} out, or name the machine"
            ),
        );
    }
    warn(
        config
            .initial_cluster
            .0
            .iter()
            .any(|founder| founder.peer.starts_with("0.0.0.0:") || founder.peer.starts_with("[::]:")),
        "no other machine reaches a member at 0.0.0.0 or [::]: name its machine in --initial-cluster",
    );
    warn(
        config.quota.0 <= 8192,
        "--quota leaves room for hardly anything: a number alone is bytes, write a unit as in 2GiB",
    );
    for (flag, is_zero) in [
        ("max-waiters", config.max_waiters == 0),
        ("max-streams", config.max_streams == 0),
        ("max-unsent", config.max_unsent == Some(ByteSize(0))),
        ("history-age", config.history_age.is_zero()),
        ("history-count", config.history_count == 0),
        ("history-bytes", config.history_bytes.0 == 0),
    ] {
        warn(is_zero, &format!("--{flag} 0 means none; for no limit give a large value"));
    }
    for name in ["sample", "headers", "resource", "ca"] {
        let is_idle = config.otlp.is_none() && config.is_given(&format!("otlp_{name}"));
        warn(is_idle, &format!("--otlp-{name} does nothing without --otlp"));
    }
    warn(
        config.otlp.as_ref().is_some_and(|url| url.contains(":4317/")),
        "collectors speak gRPC at port 4317, and --otlp speaks HTTP: that is usually port 4318",
    );
    warnings.extend(filter::warnings(&config.log_level));
    warnings
}
