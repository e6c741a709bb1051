//! Rejects settings that contradict each other or exceed a limit.

use coracle_store::limits::VALUE_BYTES;

use super::{ClientAuth, Config, dns, etcd, jwt, timing};

/// Returns the message for the first problem.
pub(super) fn check(config: &Config) -> Result<(), String> {
    jwt::check(config)?;
    check_tls(config)?;
    check_join(config)?;
    check_ports(config)?;
    check_etcd_limits(config)?;
    check_console_dir(config)?;
    check_membership(config)?;
    check_sizes(config)?;
    timing::check(config)?;
    dns::check(config)
}

fn check_tls(config: &Config) -> Result<(), &'static str> {
    let all_or_none = |files: &[bool]| files.iter().all(|f| *f) || !files.iter().any(|f| *f);
    if !all_or_none(&[config.tls_cert.is_some(), config.tls_key.is_some()]) {
        return Err("tls_cert and tls_key must be set together");
    }
    if config.tls_client_auth != ClientAuth::None
        && (config.tls_client_ca.is_none() || config.tls_cert.is_none())
    {
        return Err("tls_client_auth needs tls_client_ca, tls_cert and tls_key");
    }
    if !all_or_none(&[
        config.peer_tls_cert.is_some(),
        config.peer_tls_key.is_some(),
        config.peer_tls_ca.is_some(),
    ]) {
        return Err("peer_tls_cert, peer_tls_key and peer_tls_ca must be set together");
    }

    if config.tls_client_crl.is_some() && config.tls_client_auth == ClientAuth::None {
        return Err(
            "tls_client_crl needs tls_client_auth: without it, clients are not asked for certificates",
        );
    }
    if config.peer_tls_crl.is_some() && config.peer_tls_ca.is_none() {
        return Err("peer_tls_crl needs peer_tls_cert, peer_tls_key and peer_tls_ca");
    }
    Ok(())
}

fn check_join(config: &Config) -> Result<(), String> {
    if config.auto_replace && config.join.is_empty() {
        return Err("--auto-replace requires --join, with the URLs of the other members".to_owned());
    }
    if let Some(url) =
        config.join.iter().find(|url| !matches!(url.split_once("://"), None | Some(("http" | "https", _))))
    {
        return Err(format!("join takes URLs that begin with http:// or https:// url={url}"));
    }
    if !config.join_peer.is_empty() && (!config.join.is_empty() || !config.initial_cluster.0.is_empty()) {
        return Err("join_peer cannot be combined with join or initial_cluster".to_owned());
    }
    Ok(())
}

fn check_ports(config: &Config) -> Result<(), String> {
    if let Some((name, address)) = config.overlapping_port() {
        return Err(format!(
            "{name} needs its own port: another setting uses this one, and listen already serves all protocols and metrics address={address}"
        ));
    }
    if config.tls_cert.is_none() && config.etcd_listen.iter().any(|port| port.is_tls == Some(true)) {
        return Err("an https URL in etcd_listen needs tls_cert and tls_key".to_owned());
    }
    if config.tls_cert.is_none() && config.metrics_listen.iter().any(|port| port.is_tls == Some(true)) {
        return Err("an https URL in metrics_listen needs tls_cert and tls_key".to_owned());
    }
    Ok(())
}

fn check_etcd_limits(config: &Config) -> Result<(), String> {
    if config.etcd_max_request.0 > etcd::MAX_REQUEST_BYTES {
        return Err(format!("etcd_max_request exceeds its limit limit={}", etcd::MAX_REQUEST_BYTES));
    }
    if config.etcd_max_txn_ops as u64 > etcd::MAX_TXN_OPS {
        return Err(format!("etcd_max_txn_ops exceeds its limit limit={}", etcd::MAX_TXN_OPS));
    }
    Ok(())
}

fn check_console_dir(config: &Config) -> Result<(), String> {
    if let Some(folder) = config.console_dir.as_ref().filter(|it| !it.join("index.html").is_file()) {
        return Err(format!(
            "console_dir must be a directory that contains index.html path={}",
            folder.display()
        ));
    }
    Ok(())
}

/// Checks this node's role and name against the way in which it enters its cluster.
fn check_membership(config: &Config) -> Result<(), String> {
    if config.learner && !config.joins() {
        return Err(
            "--learner requires --join: the initial members of a cluster are always voters".to_owned()
        );
    }
    if config.learner && config.is_initial_member() {
        return Err(
            "--learner cannot be set for a node in --initial-cluster: initial members are always voters"
                .to_owned(),
        );
    }

    // An existing data directory records the node's name.
    let knows_itself = !config.is_given("name") && config.data.join("IDENTITY").exists();
    if config.joins_by_name() && !config.is_given("name") && !knows_itself {
        return Err(
            "--name is required with --auto-replace, and with both --initial-cluster and --join".to_owned()
        );
    }
    if !config.initial_cluster.0.is_empty() && !knows_itself && !config.is_initial_member() && !config.joins()
    {
        return Err(format!("initial_cluster does not list this node name={}", config.name));
    }
    Ok(())
}

fn check_sizes(config: &Config) -> Result<(), String> {
    if config.max_value.0 > VALUE_BYTES as u64 {
        return Err(format!("max_value exceeds its limit limit={VALUE_BYTES} actual={}", config.max_value.0));
    }
    if config.name.is_empty() || config.name.len() > 64 {
        return Err("name must be 1 to 64 bytes long".to_owned());
    }
    Ok(())
}
