//! Configuration: every setting of a server once, with its flag, environment variable, file key, default and help.
//!
//! Layers: flags > `CORACLE_*` > TOML file > default, merged setting by setting. Each value remembers where it came
//! from. The command line builds its flags from [`SETTINGS`], so a setting is added in one place: the table below.

mod file;
mod former;
mod founders;
pub mod hosts;
mod layers;
mod misspelt;
mod otlp;
mod paths;
mod places;
mod rules;
mod text;
mod timing;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use coracle_api::{ByteSize, Ratio, Span};

use former::Former;
pub use founders::{Founder, Founders};
use layers::Layers;
pub use otlp::{Headers, Pairs};
pub use paths::path;
use text::Text;
pub use text::{ClientAuth, LogFormat};

/// What is known about one setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Setting {
    /// `peer_listen`: the key in the file, as is `peer-listen`. The flag is `--peer-listen`, the variable `CORACLE_PEER_LISTEN`.
    pub name: &'static str,
    /// Placeholder in help texts: `ADDR`; empty if the flag alone means `true`.
    pub value_name: &'static str,
    /// The default as text; empty if there is none.
    pub default: &'static str,
    pub help: &'static str,
}

impl Setting {
    /// `peer-listen`
    #[must_use]
    pub fn flag(&self) -> String {
        self.name.replace('_', "-")
    }

    fn is_list(&self) -> bool {
        self.value_name == "LIST" || self.value_name.ends_with("...")
    }

    /// `CORACLE_PEER_LISTEN`
    #[must_use]
    pub fn variable(&self) -> String {
        format!("CORACLE_{}", self.name.to_ascii_uppercase())
    }
}

/// Where a value came from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    Default,
    File(PathBuf),
    /// Name of the variable.
    Environment(String),
    Flag,
    /// Nobody gave it, but a flag that stands for it.
    Preset(&'static str),
}

impl std::fmt::Display for Origin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::File(path) => write!(f, "file {}", path.display()),
            Self::Environment(name) => write!(f, "environment {name}"),
            Self::Flag => f.write_str("flag"),
            Self::Preset(flag) => write!(f, "preset of {flag}"),
        }
    }
}

/// Why a configuration is refused. `Display` names the setting, the value and where it was given.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("cannot read the configuration file: {reason} path={}", path.display())]
    Unreadable { path: PathBuf, reason: String },
    #[error("not a configuration file: {reason} path={}", path.display())]
    Malformed { path: PathBuf, reason: String },
    #[error("unknown setting in {origin}: {} name={name}", misspelt::key(name))]
    Unknown { name: String, origin: Origin },
    #[error("bad value for {name} from {origin}: {reason} value={value:?}")]
    Bad { name: &'static str, value: String, origin: Origin, reason: String },
    #[error("{0}")]
    Contradiction(String),
}

/// A setting is read by the rule behind its `=>`, or else as its type is.
macro_rules! rule {
    () => {
        |_, text| Text::read(text)
    };
    ($rule:expr) => {
        $rule
    };
}

type Rule<T> = fn(&Former, &str) -> Result<T, String>;

macro_rules! settings {
    ($($name:ident: $type:ty = $default:literal $value_name:literal $help:literal $(=> $rule:expr)?;)*) => {
        /// All settings of a server.
        #[derive(Debug, Clone)]
        pub struct Config {
            $(#[doc = $help] pub $name: $type,)*
            origins: Vec<Origin>,
            warnings: Vec<String>,
        }

        /// Every setting, in the order of help and `--print-config`.
        pub const SETTINGS: &[Setting] = &[
            $(Setting { name: stringify!($name), value_name: $value_name, default: $default, help: $help },)*
        ];

        impl Config {
            fn read(layers: &Layers, former: &Former) -> Result<Self, ConfigError> {
                Ok(Self {
                    $($name: {
                        let rule: Rule<$type> = rule!($($rule)?);
                        layers.read(stringify!($name), |text| rule(former, text))?
                    },)*
                    origins: SETTINGS.iter().map(|setting| layers.of(setting.name).origin.clone()).collect(),
                    warnings: Vec::new(),
                })
            }

            /// Every setting with its value and where that came from, for `--print-config`.
            #[must_use]
            pub fn values(&self) -> Vec<(&'static Setting, String, &Origin)> {
                let texts = [$(Text::show(&self.$name),)*];
                SETTINGS.iter().zip(texts).zip(&self.origins).map(|((s, text), origin)| (s, text, origin)).collect()
            }
        }
    };
}

settings! {
    data: PathBuf = "./coracle-data" "DIR" "Holds log, checkpoints and identity; created if absent";
    name: String = "n1" "NAME" "Name of this node, unique in the cluster; if nobody gives one, the data directory knows it, and who joins takes the first free of n1, n2, n3 ..." => Former::name;
    listen: SocketAddr = "127.0.0.1:7070" "ADDR" "Where clients connect (HTTP): HOST:PORT, PORT on loopback, :PORT on all addresses; who joins a cluster on other machines listens where they reach this one";
    peer_listen: SocketAddr = "127.0.0.1:7071" "ADDR" "Where the other nodes connect; as for --listen";
    metrics_listen: Option<SocketAddr> = "" "ADDR" "A further port with only /livez, /readyz and /metrics, in plain HTTP and without certificates; as for --listen [default: none]";
    etcd_listen: Option<SocketAddr> = "" "ADDR" "A further port for clients, such as etcd's 127.0.0.1:2379; each port for clients speaks all protocols; as for --listen [default: none]";
    advertise_url: Option<String> = "" "URL" "Base URL by which clients reach this node [default: from --listen]" => rules::base_url;
    advertise_peer: Option<String> = "" "HOST:PORT" "Address by which the other nodes reach this one [default: from --initial-cluster or --peer-listen]" => rules::peer;
    initial_cluster: Founders = "" "LIST" "Founding members, the same text on each: n1=host:7071,n2=host:7071,... [default: a cluster of one]" => Former::founders;
    cluster_token: String = "coracle" "TEXT" "With --initial-cluster: keeps clusters with equal addresses apart; the same on each founding member" => |former, text| Ok(former.token(text));
    join: Vec<String> = "" "URL,..." "With an empty data directory: become a member of the cluster that these nodes belong to, and vote as soon as this one has caught up" => rules::urls;
    learner: bool = "false" "" "With --join: never vote, only follow";
    join_token_file: Option<PathBuf> = "" "FILE" "File with the token for --join when authentication is enabled. The token needs the rule `write join` [default: --admin-token-file, if it is there]";
    join_ca: Option<PathBuf> = "" "FILE" "With --join https://: authority that signs the certificates of those nodes, PEM [default: those of the system and in this node's other files]";
    join_cert: Option<PathBuf> = "" "FILE" "With --join https://: client certificate to show, PEM [default: one of this node's own]";
    join_key: Option<PathBuf> = "" "FILE" "Its private key, PEM";
    tls_cert: Option<PathBuf> = "" "FILE" "Certificate chain for clients, PEM";
    tls_key: Option<PathBuf> = "" "FILE" "Its private key, PEM";
    tls_client_ca: Option<PathBuf> = "" "FILE" "Authority that signs client certificates, PEM";
    tls_client_auth: ClientAuth = "none" "MODE" "Client certificates: none, optional or required";
    tls_client_cn: bool = "false" "" "The common name of a client certificate names a user, as its alternative names do";
    tls_client_crl: Option<PathBuf> = "" "FILE" "Client certificates that are revoked: lists of the authorities in --tls-client-ca, PEM";
    admin_token_file: Option<PathBuf> = "" "FILE" "A node that founds a new cluster closes it, with the token in this file for its administrator; if there is no such file, the founder whose name sorts first draws one. A cluster that exists stays as it is";
    login_ttl: Span = "12h" "DURATION" "Lifetime of the token that a login at this node returns" => rules::positive;
    min_password_length: usize = "1" "N" "Minimum number of characters in a password that is set at this node. Existing passwords stay valid" => rules::positive;
    audit_log: Option<PathBuf> = "" "FILE" "Where refusals and all that administers are written, as lines of JSON [default: into the log]";
    peer_secret_file: Option<PathBuf> = "" "FILE" "Secret by which the nodes prove to each other that they are members, as `coracle cert secret` makes it; while it is changed, one a line";
    default_peer_secret_file: Option<PathBuf> = "" "FILE" "For packages and images: counts as --peer-secret-file if it is there and the peers have no other proof. A node that founds a cluster alone draws it; several founders need it";
    peer_allow_plain: bool = "false" "" "While a running cluster gets a secret or certificates: nodes that have neither still count as members";
    peer_tls_cert: Option<PathBuf> = "" "FILE" "Certificate of this node for its peers, PEM";
    peer_tls_key: Option<PathBuf> = "" "FILE" "Its private key, PEM";
    peer_tls_ca: Option<PathBuf> = "" "FILE" "Authority that signs the certificates of all nodes, PEM";
    peer_tls_crl: Option<PathBuf> = "" "FILE" "Certificates of nodes that are revoked: lists of the authorities in --peer-tls-ca, PEM";
    allowed_host: Vec<hosts::HostPattern> = "" "HOST,..." "Further names clients may use in the Host header without TLS and authentication (addresses, localhost, the name of this machine and advertised names always are); *.svc.local allows all below it, * all";
    quota: ByteSize = "2GiB" "SIZE" "Live data above this refuses growth; if nobody sets it, a new cluster takes a quarter of the memory there is where that is less" => rules::positive;
    history_age: Span = "10m" "DURATION" "Old revisions are kept at least this long, unless the next two are exceeded";
    history_count: u64 = "100000" "N" "Changes kept at most";
    history_bytes: ByteSize = "64MiB" "SIZE" "Bytes of changes kept at most";
    etcd_history: bool = "false" "" "Keep old revisions until a client compacts them, as etcd does: no bound of age or count, and --history-bytes 512MiB, unless those are given";
    etcd_progress_interval: Span = "5s" "DURATION" "A quiet watch of etcd that asks for it is told its progress this often" => rules::positive;
    max_value: ByteSize = "1MiB" "SIZE" "Largest value, at most 1MiB" => rules::positive;
    max_connections: usize = "12000" "N" "Client connections at once" => rules::positive;
    max_requests: usize = "4096" "N" "Requests worked on at once; renewals, releases and deletes are always taken" => rules::positive;
    max_waiters: usize = "10000" "N" "Requests that wait at once, such as for a lock";
    max_streams: usize = "11000" "N" "Open streams at once";
    max_unsent: Option<ByteSize> = "" "SIZE" "Large requests and answers on their way at once, all together; beyond it answers go that nobody reads [default: a sixteenth of the memory there is, at most 256MiB]";
    heartbeat_interval: Span = "100ms" "DURATION" "Time between the Raft leader's heartbeats, from 10ms to 5s. Above 150ms of round-trip time between nodes, use at least that time. Use the same value on all nodes" => timing::heartbeat_interval;
    election_timeout: Span = "500ms" "DURATION" "Raft election timeout, from 50ms to 30s and at least 3 heartbeat intervals (5 recommended). Replacing a failed leader takes about 3 times this long" => timing::election_timeout;
    request_timeout: Span = "5s" "DURATION" "A request that has no answer by then gets 503 or 504" => rules::positive;
    header_timeout: Span = "10s" "DURATION" "Time to send the head of a request" => rules::positive;
    body_timeout: Span = "30s" "DURATION" "Time to send the body of a request" => rules::positive;
    idle_timeout: Span = "2m" "DURATION" "A connection without a request is closed after this; unless this is set, HTTP/2 connections stay open while there is room" => rules::positive;
    shutdown_delay: Span = "0s" "DURATION" "When asked to stop, serve on for so long while /readyz says 503, so that balancers notice";
    shutdown_grace: Span = "10s" "DURATION" "Time for running requests when stopping";
    checkpoint_interval: Span = "30s" "DURATION" "A checkpoint is written this often while there are changes";
    checkpoint_bytes: ByteSize = "64MiB" "SIZE" "A checkpoint is written after about so much log";
    segment_bytes: Option<ByteSize> = "" "SIZE" "Size of a log file [default: a thirty-second of the disk, from 4MiB to 64MiB]" => rules::segment;
    keep_log_entries: u64 = "100000" "N" "Log kept for members that were away, unless it exceeds the next; who was away for longer gets a snapshot";
    keep_log_bytes: ByteSize = "128MiB" "SIZE" "The same in bytes";
    snapshot_dir: Option<PathBuf> = "" "DIR" "Save backups of the whole state here, best on another disk; created if absent";
    snapshot_every: Span = "1h" "DURATION" "With --snapshot-dir: one this often" => rules::period;
    snapshot_keep: usize = "48" "N" "With --snapshot-dir: the newest so many stay" => rules::positive;
    hold_level: bool = "false" "" "During an upgrade: the rules of this version do not come into force, so that every member can go back to the version before";
    refuse_entry: Vec<u64> = "" "INDEX,..." "Log entries that panic on every node, to be refused instead: the same on all nodes";
    threads: usize = "0" "N" "Threads for requests; 0 means half the cores, at most 8";
    metrics_queues: usize = "100" "N" "Queues, and subscriptions, that /metrics shows by name: those with the oldest messages. 0 shows no names";
    log_format: LogFormat = "pretty" "FORMAT" "pretty or json";
    log_level: String = "info" "FILTER" "error, warn, info, debug (a line for each request), or a filter such as info,openraft=debug" => rules::log_level;
    otlp: Option<String> = "" "URL" "Export each call as a span to this collector, by OTLP over HTTP; its port for that is usually 4318" => otlp::url;
    otlp_sample: Ratio = "1" "RATIO" "With --otlp: the part of the calls without a traceparent that is exported, from 0 to 1; for the others their caller has decided";
    otlp_headers: Headers = "" "NAME=VALUE,..." "With --otlp: headers for the collector, such as authorization=Bearer%20TOKEN; as a flag other users of the machine see them";
    otlp_resource: Pairs = "" "NAME=VALUE,..." "With --otlp: attributes of this node, such as service.name=coracle-eu";
    otlp_ca: Option<PathBuf> = "" "FILE" "With --otlp https://: authority that signs the certificate of the collector, PEM [default: those of the system]";
}

impl LogFormat {
    /// As [`Config::load`] would have it, whatever else is wrong: for saying what is.
    pub fn wanted(
        flag: Option<String>,
        variables: impl IntoIterator<Item = (OsString, OsString)>,
        file: Option<&Path>,
    ) -> Self {
        let flags = flag.map(|text| ("log_format".to_owned(), text));
        let (layers, _) = Layers::gather(flags.into_iter().collect(), variables.into_iter().collect(), file);
        layers.read("log_format", Self::read).unwrap_or_default()
    }
}

impl Default for Config {
    fn default() -> Self {
        Self::read(&Layers::defaults(), &Former::default()).expect("the defaults are valid")
    }
}

impl Config {
    /// Merge the layers and check the whole. `flags` are (setting name, value) pairs, `variables` the whole
    /// environment (what is no setting is at most [warned of](Self::warnings)), `file` is
    /// `--config`, or `CORACLE_CONFIG` if absent. An empty value unsets an optional setting.
    ///
    /// # Errors
    /// See [`ConfigError`].
    pub fn load(
        flags: impl IntoIterator<Item = (String, String)>,
        variables: impl IntoIterator<Item = (OsString, OsString)>,
        file: Option<&Path>,
    ) -> Result<Self, ConfigError> {
        let layers = Layers::merge(flags.into_iter().collect(), variables.into_iter().collect(), file)?;
        let mut config = Self::read(&layers, &Former::of(&layers))?;
        if let Some(url) = config.advertise_url.as_mut().filter(|url| !url.contains("://")) {
            url.insert_str(0, if config.tls_cert.is_some() { "https://" } else { "http://" });
        }
        config.check()?;
        config.warnings =
            [former::warnings(&layers), layers.warnings, rules::warnings(&config), timing::warnings(&config)]
                .concat();
        Ok(config)
    }

    /// What was taken or passed over, and is hardly what somebody meant.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Whether somebody gave this setting a value, and be it the default. The default alone is nobody's wish.
    #[must_use]
    pub fn is_given(&self, name: &str) -> bool {
        let given = |(setting, text, origin): (&Setting, String, &Origin)| {
            setting.name == name && (*origin != Origin::Default || text != setting.default)
        };
        self.values().into_iter().any(given)
    }

    /// Settings that contradict each other.
    ///
    /// # Errors
    /// [`ConfigError::Contradiction`].
    pub fn check(&self) -> Result<(), ConfigError> {
        let all_or_none = |files: &[bool]| files.iter().all(|f| *f) || !files.iter().any(|f| *f);
        let founders = &self.initial_cluster.0;
        // A node with data has its name there.
        let knows_itself = !self.is_given("name") && self.data.join("IDENTITY").exists();
        let wrong = if !all_or_none(&[self.tls_cert.is_some(), self.tls_key.is_some()]) {
            "tls_cert and tls_key go together".to_owned()
        } else if self.tls_client_auth != ClientAuth::None
            && (self.tls_client_ca.is_none() || self.tls_cert.is_none())
        {
            "tls_client_auth needs tls_client_ca, tls_cert and tls_key".to_owned()
        } else if !all_or_none(&[
            self.peer_tls_cert.is_some(),
            self.peer_tls_key.is_some(),
            self.peer_tls_ca.is_some(),
        ]) {
            "peer_tls_cert, peer_tls_key and peer_tls_ca go together".to_owned()
        } else if self.tls_client_crl.is_some() && self.tls_client_auth == ClientAuth::None {
            "tls_client_crl needs tls_client_auth: without it no client shows a certificate".to_owned()
        } else if self.peer_tls_crl.is_some() && self.peer_tls_ca.is_none() {
            "peer_tls_crl needs peer_tls_cert, peer_tls_key and peer_tls_ca".to_owned()
        } else if !self.join.is_empty() && !founders.is_empty() {
            "join and initial_cluster exclude each other: a node joins a cluster or founds one".to_owned()
        } else if let Some(url) =
            self.join.iter().find(|url| !matches!(url.split_once("://"), None | Some(("http" | "https", _))))
        {
            format!("join takes URLs that begin with http:// or https:// url={url}")
        } else if let Some(metrics) = self.metrics_listen
            && [self.listen, self.peer_listen].iter().any(|other| places::overlap(metrics, *other))
        {
            format!(
                "metrics_listen needs a port of its own: clients or peers have this one address={metrics}"
            )
        } else if let Some(etcd) = self.etcd_listen
            && [self.listen, self.peer_listen]
                .iter()
                .chain(&self.metrics_listen)
                .any(|it| places::overlap(etcd, *it))
        {
            format!(
                "etcd_listen needs a port of its own; that of listen speaks etcd's protocols without it address={etcd}"
            )
        } else if self.learner && self.join.is_empty() {
            "--learner goes with --join: who founds a cluster votes".to_owned()
        } else if !founders.is_empty() && !knows_itself && !founders.iter().any(|f| f.name == self.name) {
            format!("initial_cluster does not list this node name={}", self.name)
        } else if self.max_value.0 > coracle_store::limits::VALUE_BYTES as u64 {
            format!(
                "max_value is over its bound limit={} actual={}",
                coracle_store::limits::VALUE_BYTES,
                self.max_value.0
            )
        } else if self.name.is_empty() || self.name.len() > 64 {
            "name must have 1 to 64 bytes".to_owned()
        } else {
            return timing::check(self).map_err(ConfigError::Contradiction);
        };
        Err(ConfigError::Contradiction(wrong))
    }
}

#[cfg(test)]
mod tests;
