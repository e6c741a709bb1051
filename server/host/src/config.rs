//! Defines every server setting once, with its flag, environment variable, file key, default and help text.
//!
//! Settings are merged one by one. A flag overrides a `CORACLE_*` variable, which overrides the TOML file, which
//! overrides the default. Each value records its origin. The command line builds its flags from [`SETTINGS`], so a new
//! setting needs only a row in the table below.

mod address_syntax;
mod client_port;
mod contradictions;
pub mod dns;
pub mod etcd;
mod file;
pub mod hosts;
mod initial_cluster;
mod jwt;
mod layers;
mod legacy;
mod otlp;
mod paths;
pub mod proxies;
mod suggestions;
mod timing;
mod validation;
mod value;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use coracle_api::{ByteSize, Limit, Ratio, Span};

use crate::budget::MemoryBudget;
pub use client_port::ClientPort;
pub use initial_cluster::{InitialMember, InitialMembers};
pub use jwt::JwksSource;
use layers::Layers;
use legacy::LegacySettings;
pub use otlp::{OtlpHeaders, OtlpPairs};
pub use paths::path;
use value::SettingValue;
pub use value::{ClientAuth, LogFormat};

/// The definition of one setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SettingSpec {
    /// The name, such as `peer_listen`. It is the key in the file, where `peer-listen` also works. The flag is
    /// `--peer-listen` and the variable is `CORACLE_PEER_LISTEN`.
    pub name: &'static str,
    /// The group that lists the setting in the help and the reference, such as `Limits`.
    pub heading: &'static str,
    /// The placeholder in the help text, such as `ADDR`. Empty if the flag alone means `true`.
    pub value_name: &'static str,
    /// The default as text; empty if there is none.
    pub default: &'static str,
    pub help: &'static str,
}

impl SettingSpec {
    /// The flag without its leading dashes, such as `peer-listen`.
    #[must_use]
    pub fn flag(&self) -> String {
        self.name.replace('_', "-")
    }

    /// Whether the value is a comma-separated list.
    #[must_use]
    pub fn is_list(&self) -> bool {
        self.value_name == "LIST" || self.value_name.ends_with("...")
    }

    /// The environment variable, such as `CORACLE_PEER_LISTEN`.
    #[must_use]
    pub fn variable(&self) -> String {
        format!("CORACLE_{}", self.name.to_ascii_uppercase())
    }
}

/// Where a value came from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SettingOrigin {
    Default,
    File(PathBuf),
    /// Name of the variable.
    Environment(String),
    Flag,
    /// The value is implied by this other flag.
    Preset(&'static str),
    /// The value is translated from this flag of etcd, or from its default.
    Etcd(&'static str),
}

impl std::fmt::Display for SettingOrigin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::File(path) => write!(f, "file {}", path.display()),
            Self::Environment(name) => write!(f, "environment {name}"),
            Self::Flag => f.write_str("flag"),
            Self::Preset(flag) => write!(f, "preset of {flag}"),
            Self::Etcd(flag) => write!(f, "etcd's --{flag}"),
        }
    }
}

/// Why a configuration is rejected. `Display` names the setting, the value and its origin.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("cannot read the configuration file: {reason} path={}", path.display())]
    Unreadable { path: PathBuf, reason: String },
    #[error("invalid configuration file: {reason} path={}", path.display())]
    Malformed { path: PathBuf, reason: String },
    #[error("unknown setting in {origin}: {} name={name}", suggestions::key(name))]
    Unknown { name: String, origin: SettingOrigin },
    #[error("bad value for {name} from {origin}: {reason} value={value:?}")]
    Bad { name: &'static str, value: String, origin: SettingOrigin, reason: String },
    #[error("{0}")]
    Contradiction(String),
    /// etcd's configuration cannot be translated.
    #[error("{0}")]
    Etcd(String),
}

/// A setting is parsed by the function after its `=>`, or by default with [`SettingValue::read`].
macro_rules! rule {
    () => {
        |_, text| SettingValue::read(text)
    };
    ($rule:expr) => {
        $rule
    };
}

type SettingParser<T> = fn(&LegacySettings, &str) -> Result<T, String>;

macro_rules! settings {
    ($($heading:literal {
        $($name:ident: $type:ty = $default:literal $value_name:literal $help:literal $(=> $rule:expr)?;)*
    })*) => {
        /// All settings of a server.
        #[derive(Debug, Clone)]
        pub struct Config {
            $($(#[doc = $help] pub $name: $type,)*)*
            /// The limits that follow from the memory. Until [`MemoryBudget::apply_to`], the memory counts as ample.
            pub budget: MemoryBudget,
            origins: Vec<SettingOrigin>,
            warnings: Vec<String>,
            /// The warnings about misspelled variables. They prevent a node's first start.
            pub misspellings: Vec<String>,
        }

        /// Every setting, in the order of help and `--print-config`.
        pub const SETTINGS: &[SettingSpec] = &[
            $($(SettingSpec {
                name: stringify!($name),
                heading: $heading,
                value_name: $value_name,
                default: $default,
                help: $help,
            },)*)*
        ];

        impl Config {
            fn read(layers: &Layers, legacy: &LegacySettings) -> Result<Self, ConfigError> {
                Ok(Self {
                    $($($name: {
                        let rule: SettingParser<$type> = rule!($($rule)?);
                        layers.read(stringify!($name), |text| rule(legacy, text))?
                    },)*)*
                    budget: MemoryBudget::of(None),
                    origins: SETTINGS.iter().map(|setting| layers.of(setting.name).origin.clone()).collect(),
                    warnings: Vec::new(),
                    misspellings: Vec::new(),
                })
            }

            /// Every setting with its value and where that came from, for `--print-config`.
            #[must_use]
            pub fn values(&self) -> Vec<(&'static SettingSpec, String, &SettingOrigin)> {
                let texts = [$($(SettingValue::show(&self.$name),)*)*];
                SETTINGS.iter().zip(texts).zip(&self.origins).map(|((s, text), origin)| (s, text, origin)).collect()
            }
        }
    };
}

settings! {
    "Node" {
        data: PathBuf = "./coracle-data" "DIR" "Data directory, which holds the log, the checkpoint and the node's identity. It is created if it does not exist";
        name: String = "n1" "NAME" "Name of this node, unique in the cluster, 1 to 64 bytes. If unset, an existing data directory supplies it, and a joining node takes the first free name of n1, n2, n3 ..." => LegacySettings::name;
        threads: usize = "0" "N" "Number of threads that serve requests. 0 means half of the CPU cores, at least 1 and at most 8";
        console_dir: Option<PathBuf> = "" "DIR" "Directory from which to serve the web console while you develop it, such as clients/console/src. Every file in it is served without authentication [default: the console in the binary]";
    }
    "Addresses" {
        listen: SocketAddr = "127.0.0.1:7070" "ADDR" "Listen address for clients (HTTP and gRPC): HOST:PORT, PORT for loopback, or :PORT for all interfaces. If unset, a node that joins a cluster on other machines listens on the address from which it reaches them";
        peer_listen: SocketAddr = "127.0.0.1:7071" "ADDR" "Listen address for traffic between nodes. The syntax, and the behavior when joining, are those of --listen";
        metrics_listen: Vec<ClientPort> = "" "ADDR,..." "Listen addresses of additional ports that serve only /livez, /readyz and /metrics, over plain HTTP and without client certificates. Same syntax as --listen. A port that is written as an https:// URL has the TLS settings of --listen [default: none]";
        advertise_url: Option<String> = "" "URL" "Base URL at which clients reach this node [default: derived from --listen]" => validation::base_url;
        advertise_peer: Option<String> = "" "HOST:PORT" "Address at which the other nodes reach this node [default: derived from --initial-cluster or --peer-listen]" => validation::peer;
        allowed_host: Vec<hosts::HostPattern> = "" "HOST,..." "Additional names that clients may send in the Host header when neither TLS nor authentication is enabled. *.svc.local allows all subdomains, and * allows any name. IP addresses, localhost, this machine's name and the advertised names are always allowed [default: none]";
        trusted_proxy: proxies::TrustedProxies = "" "CIDR,..." "Addresses or networks of reverse proxies that report their clients' addresses, for login throttling and the audit log. The flag can be repeated [default: none]";
        trusted_proxy_header: proxies::ProxyHeader = "x-forwarded-for" "HEADER" "Header in which the proxies in --trusted-proxy report the client's address: x-forwarded-for or forwarded. The other one is ignored, because clients can forge it";
    }
    "Cluster bootstrap and joining" {
        initial_cluster: InitialMembers = "" "LIST" "Initial members of a new cluster, as n1=HOST:PORT,n2=HOST:PORT,... with their peer addresses. Use exactly the same list on each of them. They bootstrap only if all of them respond and are empty [default: a single-node cluster]" => LegacySettings::initial_members;
        cluster_token: String = "coracle" "TEXT" "Text that distinguishes clusters whose --initial-cluster is the same. Use the same value on each initial member. It is not a password" => |former, text| Ok(former.token(text));
        join: Vec<String> = "" "URL,..." "Client URLs of members of an existing cluster. A node with an empty data directory joins that cluster, and becomes a voter once it has caught up [default: none]" => validation::urls;
        join_peer: Vec<String> = "" "HOST:PORT,..." "Peer addresses of members of an existing cluster. A node with an empty data directory joins that cluster in the place that `etcdctl member add` has reserved for its peer address, and needs no access token [default: none]" => validation::peers;
        auto_replace: bool = "false" "" "With an empty data directory, replace the member that has this node's name and peer address. If this member is removed or its directory is outdated, join as a new one at the next start. Requires --join";
        learner: bool = "false" "" "Join as a permanent learner, which replicates the log but never votes. Requires --join";
        join_token_file: Option<PathBuf> = "" "FILE" "File with the access token for --join when authentication is enabled. The token needs the rule `write join` [default: --admin-token-file, if that file exists]";
        join_ca: Option<PathBuf> = "" "FILE" "CA certificates (PEM) that verify the servers in --join when it uses HTTPS [default: the system's CAs and those in this node's other TLS files]";
        join_cert: Option<PathBuf> = "" "FILE" "Client certificate (PEM) to present to the servers in --join when it uses HTTPS [default: one of this node's own certificates]";
        join_key: Option<PathBuf> = "" "FILE" "Private key (PEM) of --join-cert [default: read from the --join-cert file]";
    }
    "Client TLS" {
        tls_cert: Option<PathBuf> = "" "FILE" "Server certificate chain (PEM) for the client ports. Setting it enables TLS [default: none]";
        tls_key: Option<PathBuf> = "" "FILE" "Private key (PEM) of --tls-cert";
        tls_client_ca: Option<PathBuf> = "" "FILE" "CA certificates (PEM) that verify client certificates [default: none]";
        tls_client_auth: ClientAuth = "none" "MODE" "Whether clients must present a certificate (mTLS): none, optional or required";
        tls_client_cn: bool = "false" "" "Accept the common name (CN) of a client certificate as a user name, in addition to its subject alternative names";
        tls_client_crl: Option<PathBuf> = "" "FILE" "Certificate revocation lists (PEM) for client certificates, issued by the CAs in --tls-client-ca [default: none]";
        tls12_ciphers: Option<Vec<String>> = "" "SUITE,..." "IANA names of the cipher suites that clients may use with TLS 1.2, or none to require TLS 1.3 [default: ECDHE with AES-GCM or ChaCha20-Poly1305]" => validation::ciphers;
    }
    "Authentication" {
        admin_token_file: Option<PathBuf> = "" "FILE" "File with the first admin token. If set, a new cluster is bootstrapped with authentication enabled. If the file does not exist, the initial member whose name sorts first generates the token and writes it. An existing cluster is not changed [default: none]";
        login_ttl: Span = "12h" "DURATION" "Lifetime of the access token that a login at this node returns" => validation::positive;
        min_password_length: usize = "1" "N" "Minimum number of characters in a password that is set at this node. Existing passwords stay valid" => validation::positive;
        jwt_issuer: Option<String> = "" "ISSUER" "Issuer whose JWTs are accepted as bearer tokens, exactly as in their iss claim. A JWT authenticates the user that its sub claim names, if that user has no password [default: none]";
        jwt_audience: Vec<String> = "" "AUDIENCE,..." "Audiences of which a JWT's aud claim must contain one, such as coracle. Required with --jwt-issuer";
        jwt_keys: Option<JwksSource> = "" "SOURCE" "File or https:// URL with the public keys (JWKS) of --jwt-issuer. It is read every minute, and when a JWT has an unknown key";
        jwt_keys_ca: Option<PathBuf> = "" "FILE" "CA certificates (PEM) that verify the server in --jwt-keys [default: the system's CAs]";
        jwt_keys_token_file: Option<PathBuf> = "" "FILE" "File with a bearer token to send to the server in --jwt-keys, as Kubernetes requires [default: none]";
        audit_log: Option<PathBuf> = "" "FILE" "File that receives the audit log: one JSON line for each denied request and administrative action [default: the node's log]";
    }
    "Peer authentication and TLS" {
        peer_secret_file: Option<PathBuf> = "" "FILE" "File with the shared secret with which nodes authenticate each other. Create it with `coracle cert secret`. During a rotation it has one secret per line [default: none]";
        default_peer_secret_file: Option<PathBuf> = "" "FILE" "Fallback for --peer-secret-file, meant for packages and images. It is used if it exists and neither --peer-secret-file nor --peer-tls-cert is set. A node that bootstraps a single-node cluster generates it; with several initial members it must already exist [default: none]";
        peer_allow_plain: bool = "false" "" "Accept peers that have neither a secret nor a certificate. Use it while adding those to a running cluster, or to run without peer authentication on a trusted network";
        peer_tls_cert: Option<PathBuf> = "" "FILE" "Certificate (PEM) that this node presents to its peers. Setting it enables mTLS between nodes [default: none]";
        peer_tls_key: Option<PathBuf> = "" "FILE" "Private key (PEM) of --peer-tls-cert";
        peer_tls_ca: Option<PathBuf> = "" "FILE" "CA certificates (PEM) that verify the certificates of all nodes";
        peer_tls_crl: Option<PathBuf> = "" "FILE" "Certificate revocation lists (PEM) for node certificates, issued by the CAs in --peer-tls-ca [default: none]";
    }
    "Storage and history" {
        quota: ByteSize = "2GiB" "SIZE" "Size limit for live data. Above it, writes that add data are rejected. If unset, a new cluster uses at most a quarter of the available memory" => validation::positive;
        history_age: Limit<Span> = "24h" "DURATION" "Minimum time for which old revisions are kept, unless --history-count or --history-bytes is exceeded or a disk runs low on space. It can be unlimited";
        history_count: Limit<u64> = "unlimited" "N" "Maximum number of changes kept in history";
        history_bytes: Limit<ByteSize> = "2GiB" "SIZE" "Maximum total size of the changes kept in history, or unlimited. If unset, history also uses at most an eighth of the smallest member's disk";
        history_memory: ByteSize = "4MiB" "SIZE" "Size of the newest history that each node keeps in memory, and that snapshots and backups carry. Older history is on disk";
        checkpoint_interval: Span = "30s" "DURATION" "Time between checkpoints while there are changes";
        checkpoint_bytes: ByteSize = "64MiB" "SIZE" "Approximate amount of new log after which a checkpoint is written. If unset, it is lower on a node with little memory";
        segment_bytes: Option<ByteSize> = "" "SIZE" "Size of each write-ahead log file: a multiple of 4KiB, at least 8KiB and below 4GiB [default: 1/32 of the disk, from 4MiB to 64MiB]" => validation::segment;
        keep_log_entries: u64 = "100000" "N" "Number of log entries retained so that lagging members can catch up, within --keep-log-bytes. A member that is further behind receives a snapshot";
        keep_log_bytes: ByteSize = "128MiB" "SIZE" "Maximum size of the log that --keep-log-entries retains";
    }
    "Backups" {
        snapshot_dir: Option<PathBuf> = "" "DIR" "Directory for periodic backups of the whole state, preferably on another disk. It is created if it does not exist [default: none, no backups are saved]";
        snapshot_every: Span = "1h" "DURATION" "Time between backups in --snapshot-dir, at least 1s" => validation::period;
        snapshot_keep: usize = "48" "N" "Number of backups to keep in --snapshot-dir. Older ones are deleted" => validation::positive;
    }
    "Limits" {
        max_value: ByteSize = "1MiB" "SIZE" "Maximum size of a value, at most 1MiB" => validation::positive;
        max_connections: usize = "12000" "N" "Maximum number of open client connections. Up to 256 more serve only health checks, renewals, releases and claims" => validation::positive;
        max_requests: usize = "4096" "N" "Maximum number of requests processed at once. Renewals, releases and deletes are always admitted, and claims can use an eighth more" => validation::positive;
        max_waiters: usize = "10000" "N" "Maximum number of requests that wait at once, for example for a lock";
        max_streams: usize = "11000" "N" "Maximum number of open streams, such as watches. Streams that renew sessions can use a quarter more";
        max_unsent: Option<ByteSize> = "" "SIZE" "Memory limit for large request and response bodies in transit. Above it, large reads wait and large requests are rejected [default: 1/4 of the available memory, from 4MiB to 256MiB]";
    }
    "Timing" {
        heartbeat_interval: Span = "100ms" "DURATION" "Time between the Raft leader's heartbeats, from 10ms to 5s. Above 150ms of round-trip time between nodes, use at least that time. Use the same value on all nodes" => timing::heartbeat_interval;
        election_timeout: Span = "500ms" "DURATION" "Raft election timeout, from 50ms to 30s and at least 3 heartbeat intervals (5 recommended). Replacing a failed leader takes about 3 times this long" => timing::election_timeout;
        request_timeout: Span = "5s" "DURATION" "Time limit for processing a request. After it, the request fails with 503 or 504" => validation::positive;
        header_timeout: Span = "10s" "DURATION" "Time limit for a client to send the headers of a request, and for a DNS client to send its next query over TCP" => validation::positive;
        body_timeout: Span = "30s" "DURATION" "Time limit for a client to send the body of a request, and to continue reading a large response whose memory is needed" => validation::positive;
        idle_timeout: Span = "2m" "DURATION" "Time after which a connection without requests is closed. If unset, idle HTTP/2 connections stay open while there is capacity for them" => validation::positive;
        shutdown_delay: Span = "0s" "DURATION" "Time for which a stopping node keeps serving while /readyz returns 503, so that load balancers can remove it";
        shutdown_grace: Span = "10s" "DURATION" "Time that running requests get to finish during shutdown";
    }
    "etcd compatibility" {
        etcd_listen: Vec<ClientPort> = "" "ADDR,..." "Listen addresses of additional client ports, such as etcd's 127.0.0.1:2379. Every client port serves all protocols. Same syntax as --listen, or a URL. A port whose URL begins with http:// has neither TLS nor client certificates [default: none]";
        etcd_history: bool = "false" "" "Keep old revisions until a client compacts them, as etcd does. This sets --history-age, --history-count and --history-bytes to unlimited, except for those that you set yourself. History still gives way when a disk runs low on space";
        etcd_max_request: ByteSize = "1536KiB" "SIZE" "Maximum size of a write request in etcd's v3 API, at most 10MiB" => validation::positive;
        etcd_max_txn_ops: usize = "128" "N" "Maximum number of comparisons, and of operations in each branch, in an etcd transaction, at most 32768";
        peer_tls_check_address: bool = "false" "" "Reject a peer whose certificate names IP addresses or hosts, but none from which it connects";
        metrics_check_address: bool = "false" "" "Apply the check of --peer-tls-check-address to the clients of https:// ports in --metrics-listen";
        etcd_progress_interval: Span = "5s" "DURATION" "Time between progress notifications on an idle etcd watch that requests them" => validation::positive;
    }
    "DNS" {
        dns_listen: Option<SocketAddr> = "" "ADDR" "Listen address for DNS queries about services and election leaders, on UDP and TCP, such as 127.0.0.1:8600. Same syntax as --listen [default: none]";
        dns_domain: String = "coracle" "DOMAIN" "Domain that --dns-listen serves, as in web.service.coracle" => dns::domain;
        dns_role: Option<String> = "" "ROLE" "Role whose rules decide which services and elections DNS clients may read. With authentication enabled, lookups fail without it [default: none]";
        dns_recursors: Vec<SocketAddr> = "" "IP[:PORT],..." "DNS servers that resolve the host names of instances and leaders, tried in order. Their addresses are added to CNAME answers, which most clients need [default: none]" => dns::recursors;
        dns_max_connections: usize = "256" "N" "Maximum number of open TCP connections of DNS clients" => validation::positive;
    }
    "Upgrades and recovery" {
        hold_level: bool = "false" "" "Keep the cluster at its current feature level during an upgrade, so that every member can be rolled back to the previous version";
        refuse_entry: Vec<u64> = "" "INDEX,..." "Indexes of log entries to reject instead of applying, to get past an entry that makes every node panic. Use the same list on all nodes [default: none]";
    }
    "Logging, metrics and tracing" {
        log_format: LogFormat = "pretty" "FORMAT" "Format of log lines: pretty or json";
        log_level: String = "info" "FILTER" "Log level: error, warn, info or debug (which logs every request), or a filter such as info,openraft=debug" => validation::log_level;
        public_metrics: bool = "false" "" "Serve /metrics on the client ports also to requests without an Authorization header, as etcd does. With authentication enabled, they get no names of queues or topics";
        metrics_token_file: Option<PathBuf> = "" "FILE" "File with a bearer token for Prometheus. With authentication enabled, the ports of --metrics-listen show the names of queues, topics and subscriptions only to a scrape that has this token. It allows nothing else [default: none]";
        metrics_queues: usize = "100" "N" "Number of queues, of topics and of subscriptions that /metrics reports by name. 0 reports no names";
        attention_after: Span = "5m" "DURATION" "Time for which work may make no progress before the console, `coracle summary` and the alerts report it. A backlog that is being consumed may be three times as old. Use the same value on all nodes" => validation::positive;
        otlp: Option<String> = "" "URL" "URL of an OpenTelemetry collector that receives a span for each request, over OTLP/HTTP (usually port 4318) [default: none]" => otlp::url;
        otlp_sample: Ratio = "1" "RATIO" "Fraction of requests without a traceparent header that are exported to --otlp, from 0 to 1. Other requests follow the caller's sampling decision";
        otlp_headers: OtlpHeaders = "" "NAME=VALUE,..." "HTTP headers to send to --otlp, such as authorization=Bearer%20TOKEN. Given as a flag, they are visible to other users of the machine [default: none]";
        otlp_resource: OtlpPairs = "" "NAME=VALUE,..." "Resource attributes of the spans sent to --otlp, such as service.name=coracle-eu [default: none]";
        otlp_ca: Option<PathBuf> = "" "FILE" "CA certificates (PEM) that verify the collector when --otlp uses HTTPS [default: the system's CAs]";
    }
}

impl LogFormat {
    /// The log format that [`Config::load`] would choose, ignoring errors in other settings. It is used to report them.
    pub fn from_settings(
        flag: Option<String>,
        variables: impl IntoIterator<Item = (OsString, OsString)>,
        file: Option<&Path>,
    ) -> Self {
        let flags = flag.map(|text| ("log_format".to_owned(), text));
        let (layers, _) =
            Layers::merge_lenient(layers::from_flags(flags), variables.into_iter().collect(), file);
        layers.read("log_format", Self::read).unwrap_or_default()
    }
}

impl Default for Config {
    fn default() -> Self {
        Self::read(&Layers::defaults(), &LegacySettings::default()).expect("the defaults are valid")
    }
}

impl Config {
    /// Merges flags, environment and file, and validates the result.
    ///
    /// `flags` are (setting name, value) pairs. `variables` is the whole environment; an unknown variable causes at
    /// most a [warning](Self::warnings). `file` is `--config`, and defaults to `CORACLE_CONFIG`. An empty value unsets
    /// an optional setting.
    ///
    /// # Errors
    /// See [`ConfigError`].
    pub fn load(
        flags: impl IntoIterator<Item = (String, String)>,
        variables: impl IntoIterator<Item = (OsString, OsString)>,
        file: Option<&Path>,
    ) -> Result<Self, ConfigError> {
        Self::from_layers(Layers::merge(layers::from_flags(flags), variables.into_iter().collect(), file)?)
    }

    fn from_layers(layers: Layers) -> Result<Self, ConfigError> {
        let mut config = Self::read(&layers, &LegacySettings::of(&layers))?;
        if let Some(url) = config.advertise_url.as_mut().filter(|url| !url.contains("://")) {
            url.insert_str(0, if config.tls_cert.is_some() { "https://" } else { "http://" });
        }
        config.check()?;
        config.misspellings.clone_from(&layers.misspellings);
        config.warnings = [
            legacy::warnings(&layers),
            layers.warnings,
            validation::warnings(&config),
            timing::warnings(&config),
            dns::warnings(&config),
        ]
        .concat();
        Ok(config)
    }

    /// Warnings about settings that were accepted or ignored, but are probably mistakes.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Whether the setting was given explicitly, even if with the default value.
    #[must_use]
    pub fn is_given(&self, name: &str) -> bool {
        let given = |(setting, text, origin): (&SettingSpec, String, &SettingOrigin)| {
            setting.name == name && (*origin != SettingOrigin::Default || text != setting.default)
        };
        self.values().into_iter().any(given)
    }

    /// Whether a node with an empty data directory tries to join a cluster.
    #[must_use]
    pub fn joins(&self) -> bool {
        !self.join.is_empty() || !self.join_peer.is_empty()
    }

    /// Whether `--initial-cluster` lists this node.
    #[must_use]
    pub fn is_initial_member(&self) -> bool {
        self.initial_cluster.0.iter().any(|member| member.name == self.name)
    }

    /// Whether a node with an empty data directory waits, and tells its peers so, until it has joined or all initial members
    /// are empty (`docs/internals/design/membership.md`). With etcd's flags, a majority bootstraps, as in etcd.
    #[must_use]
    pub fn waits_on_peer_port(&self) -> bool {
        self.joins_by_name() || (self.initial_cluster.0.len() > 1 && !self.is_from_etcd())
    }

    /// Whether a node joins in the place that its name has in the cluster.
    fn joins_by_name(&self) -> bool {
        self.auto_replace || (!self.join.is_empty() && !self.initial_cluster.0.is_empty())
    }

    /// The first address that overlaps with an earlier port, with its setting.
    fn overlapping_port(&self) -> Option<(&'static str, SocketAddr)> {
        let mut used = vec![self.listen, self.peer_listen];
        let metrics = self.metrics_listen.iter().map(|port| ("metrics_listen", port.address));
        metrics.chain(self.etcd_listen.iter().map(|port| ("etcd_listen", port.address))).find(
            |(_, address)| {
                let overlaps = used.iter().any(|other| address_syntax::overlap(*address, *other));
                used.push(*address);
                overlaps
            },
        )
    }

    /// Checks for settings that contradict each other.
    ///
    /// # Errors
    /// [`ConfigError::Contradiction`].
    pub fn check(&self) -> Result<(), ConfigError> {
        contradictions::check(self).map_err(ConfigError::Contradiction)
    }
}

#[cfg(test)]
mod tests;
