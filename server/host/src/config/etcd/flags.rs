//! The table of the flags of etcd 3.4 to 3.7. It drives the translation, the messages and the manual.

use Effect::{Ignored, Rejected, Sets};

/// Flags of etcd that have the same effect here.
#[derive(Debug)]
pub struct EtcdFlags {
    /// The names without dashes, separated by spaces. `?` follows a boolean flag.
    names: &'static str,
    pub effect: Effect,
    /// Sentences for operators. Empty if the counterpart says it all.
    pub note: &'static str,
}

#[derive(Debug)]
pub enum Effect {
    /// The flag is translated to these settings. The first is its counterpart.
    Sets(&'static [&'static str]),
    /// The flag is accepted with a log line.
    Ignored,
    /// The flag stops the start, unless it is empty or has one of these values.
    Rejected { unless: &'static [&'static str] },
}

impl EtcdFlags {
    /// The names without dashes.
    pub fn names(&self) -> impl Iterator<Item = &'static str> + use<> {
        self.names.split_whitespace().map(|name| name.trim_end_matches('?'))
    }

    pub(super) fn is_boolean(&self, name: &str) -> bool {
        self.names.split_whitespace().any(|listed| listed.strip_suffix('?') == Some(name))
    }
}

/// Finds a flag, and returns its name as the table has it. Many flags once began with `experimental-`.
pub(super) fn find(name: &str) -> Option<(&'static str, &'static EtcdFlags)> {
    let name = name.strip_prefix("experimental-").unwrap_or(name);
    FLAGS.iter().find_map(|row| Some((row.names().find(|listed| *listed == name)?, row)))
}

/// Whether some etcd has a flag of exactly this name. The flags without an effect here pass with any prefix.
pub(super) fn is_spelled_as_in_etcd(name: &str) -> bool {
    match name.strip_prefix("experimental-") {
        // Only the file has this one.
        None => name != "skip-client-san-verification",
        Some("watch-progress-notify-interval" | "peer-skip-client-san-verification") => true,
        Some(name) => find(name).is_some_and(|(_, row)| matches!(row.effect, Ignored)),
    }
}

/// Whether this value of a flag can keep a client or a peer from connecting.
pub(super) fn restricts(name: &str, value: &str) -> bool {
    match name.trim_start_matches("peer-") {
        "client-cert-auth" => value == "true",
        "trusted-ca-file" | "cipher-suites" | "tls-min-version" | "tls-max-version" | "host-whitelist" => {
            true
        }
        _ => name.ends_with("crl-file") || name.contains("-allowed-"),
    }
}

const fn row(names: &'static str, effect: Effect, note: &'static str) -> EtcdFlags {
    EtcdFlags { names, effect, note }
}

const OFF: Effect = Rejected { unless: &["false"] };
const UNSET: Effect = Rejected { unless: &[] };

/// Every flag of etcd.
#[rustfmt::skip]
pub static FLAGS: &[EtcdFlags] = &[
    row("config-file", Sets(&["config"]), "As in etcd, all other flags and `ETCD_*` variables are then ignored."),
    row("name", Sets(&["name"]), "The default is `default`. A member keeps the name of its first start."),
    row("data-dir", Sets(&["data"]), "The default is `NAME.etcd`."),
    row("listen-client-urls", Sets(&["listen", "etcd_listen"]), "The default is `http://localhost:2379`. Every port serves all protocols. With an advertised URL, `0.0.0.0` includes IPv6, also for peers. Unix sockets are not opened, so one URL must be `http` or `https`."),
    row("listen-client-http-urls enable-grpc-gateway?", Sets(&["etcd_listen", "metrics_listen"]), "Such a port serves only health and metrics if the gateway is off, or if it has no TLS while all of `--listen-client-urls` do. Other client ports always serve the JSON API."),
    row("advertise-client-urls", Sets(&["advertise_url"]), "Only the first URL is advertised."),
    row("listen-peer-urls", Sets(&["peer_listen"]), "The default is `http://localhost:2380`. Only the URL that matches the advertised one is used."),
    row("initial-advertise-peer-urls", Sets(&["advertise_peer"]), "Only one URL is advertised. A member announces a changed address at its next start."),
    row("listen-metrics-urls", Sets(&["metrics_listen"]), "An `https` URL needs an `https` client URL, and has the same certificates."),
    row("skip-client-san-verification?", Sets(&["metrics_check_address"]), "In etcd, this is only a key of `client-transport-security`."),
    row("metrics", Sets(&["public_metrics"]), "The value has no effect. As in etcd, `/metrics` needs no user or token."),
    row("initial-cluster", Sets(&["initial_cluster"]), ""),
    row("initial-cluster-token", Sets(&["cluster_token"]), "The default is `etcd-cluster`."),
    row("initial-cluster-state", Sets(&["join_peer"]), "With `existing`, the node joins through the other members in `--initial-cluster`."),
    row("heartbeat-interval", Sets(&["heartbeat_interval"]), ""),
    row("election-timeout", Sets(&["election_timeout", "request_timeout"]), "Coracle's timeout is set to half of the value, which gives about etcd's failover time. Requests time out after 5 s plus twice the value."),
    row("quota-backend-bytes", Sets(&["quota"]), "Only live data counts, and it must fit in memory. The default is 2 GiB, or a quarter of the memory if that is less."),
    row("auto-compaction-retention auto-compaction-mode", Sets(&["history_age", "etcd_history", "history_bytes"]), "By default, only clients compact. The mode `revision` keeps 2 GiB of history instead of a number of revisions."),
    row("watch-progress-notify-interval", Sets(&["etcd_progress_interval"]), "The default is 10 minutes."),
    row("max-request-bytes", Sets(&["etcd_max_request"]), "A value above 10 MiB is lowered to that, with a warning."),
    row("max-txn-ops", Sets(&["etcd_max_txn_ops"]), "A value above 32,768 is lowered to that, with a warning."),
    row("cert-file", Sets(&["tls_cert"]), ""),
    row("key-file", Sets(&["tls_key"]), ""),
    row("trusted-ca-file", Sets(&["tls_client_ca", "tls_client_auth"]), "As in etcd, this alone requires client certificates."),
    row("client-cert-auth?", Sets(&["tls_client_cn", "tls_client_auth"]), "It needs `--trusted-ca-file`."),
    row("client-crl-file", Sets(&["tls_client_crl"]), ""),
    row("cipher-suites tls-min-version", Sets(&["tls12_ciphers"]), "They apply to clients. Peers use only TLS 1.3."),
    row("peer-cert-file", Sets(&["peer_tls_cert"]), ""),
    row("peer-key-file", Sets(&["peer_tls_key"]), ""),
    row("peer-trusted-ca-file peer-client-cert-auth?", Sets(&["peer_tls_ca"]), "Peers with `https` URLs need the CA file, and always verify each other's certificates."),
    row("peer-crl-file", Sets(&["peer_tls_crl"]), ""),
    row("peer-skip-client-san-verification?", Sets(&["peer_tls_check_address"]), "Without it, a peer must connect from an address that its certificate names."),
    row("host-whitelist", Sets(&["allowed_host"]), "The default is `*`. As in etcd, any other list is exact, and applies to all requests without TLS except gRPC."),
    row("auth-token-ttl auth-token", Sets(&["login_ttl"]), "Only the TTL is used, and it counts from the login. Tokens are valid on all members and are not JWTs. The default is 12 hours."),
    row("log-level debug?", Sets(&["log_level"]), ""),
    row("log-format", Sets(&["log_format"]), "The default is `json`."),

    row("auto-tls? peer-auto-tls?", OFF, "Create certificates with `coracle cert`. As in etcd, the flag is ignored if certificates are given or no URL needs them."),
    row("client-cert-allowed-hostname client-cert-allowed-cn peer-cert-allowed-cn peer-cert-allowed-hostname", UNSET, "Every certificate from the trusted CA is accepted, so use a CA that signs only the permitted ones."),
    row("peer-client-cert-file peer-client-key-file", UNSET, "A member needs one peer certificate that is valid for both server and client authentication."),
    row("tls-max-version", Rejected { unless: &["TLS1.3"] }, "TLS 1.3 cannot be turned off."),
    row("force-new-cluster?", OFF, "Use `coracle recover`."),
    row("discovery discovery-srv discovery-token discovery-endpoints", UNSET, "List the members in `--initial-cluster`."),
    row("proxy", Rejected { unless: &["off"] }, "Every member forwards requests, so connect clients to the members."),

    row("max-concurrent-streams", Ignored, "A connection has at most 16,384 streams."),
    row("max-learners", Ignored, "Learners have no limit of their own."),
    row("wal-dir", Ignored, "The write-ahead log is in the data directory."),
    row("unsafe-no-fsync?", Ignored, "Every write is fsynced."),
    row("enable-v2? enable-v2v3 v2-deprecation", Ignored, "The v2 API is always served, with the same access control as gRPC."),
    row("cors", Ignored, "Browsers can call a node only from its own origin."),
    row("bcrypt-cost", Ignored, "Passwords are hashed with Argon2."),
    row("strict-reconfig-check? pre-vote? initial-corrupt-check? corrupt-check-time compact-hash-check-enabled? compact-hash-check-time", Ignored, "Membership checks, pre-vote and corruption checks are always on."),
    row("log-outputs log-output logger log-package-levels enable-log-rotation? log-rotation-config-json", Ignored, "The log goes to standard error."),
    row("enable-distributed-tracing? distributed-tracing-address distributed-tracing-service-name distributed-tracing-instance-id distributed-tracing-sampling-rate", Ignored, "To export traces, set `CORACLE_OTLP` to a collector's HTTP URL."),
    row(
        "backend-batch-interval backend-batch-limit backend-bbolt-freelist-type bootstrap-defrag-threshold-megabytes client-cert-file
        client-key-file compaction-batch-limit compaction-sleep-interval discovery-cacert discovery-cert discovery-dial-timeout
        discovery-fallback discovery-insecure-skip-tls-verify? discovery-insecure-transport? discovery-keepalive-time
        discovery-keepalive-timeout discovery-key discovery-password discovery-proxy discovery-request-timeout discovery-srv-name
        discovery-user downgrade-check-time enable-lease-checkpoint? enable-lease-checkpoint-persist? enable-pprof? feature-gates
        grpc-keepalive-interval grpc-keepalive-min-time grpc-keepalive-timeout initial-election-tick-advance?
        max-snapshots max-wals memory-mlock? proxy-dial-timeout proxy-failure-wait proxy-read-timeout
        proxy-refresh-interval proxy-write-timeout raft-read-timeout raft-write-timeout self-signed-cert-validity
        set-member-localaddr? snapshot-catchup-entries snapshot-count socket-reuse-address? socket-reuse-port?
        stop-grpc-service-on-defrag? txn-mode-write-with-shared-buffer? warning-apply-duration warning-unary-request-duration",
        Ignored,
        "The setting concerns a part of etcd that Coracle does not have.",
    ),
];
