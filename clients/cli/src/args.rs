//! Defines the top-level command line: the list of commands and their global options.
//!
//! Doc comments on clap types are the `--help` text, here and in every command's module.

pub mod guesses;
mod help;
#[cfg(test)]
mod reference;
#[cfg(test)]
mod tests;

use std::sync::LazyLock;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use clap_complete::Shell;

use crate::commands::cluster::{self, maintenance, ready, summary};
use crate::commands::recipes::{
    barrier, counter, election, fence, group, latch, lock, queue, rate, schedule, semaphore, service, topic,
};
use crate::commands::snapshot::{self, restore};
use crate::commands::{
    apply, auth, bench, cert, dev, etcd, events, history, import_etcd, kv, serve, session, txn,
};
use crate::support::connection::Connection;
use crate::support::dash_values;

/// What `--version` prints after the program's name. Packaging scripts take the first word as the version.
static VERSION: LazyLock<String> = LazyLock::new(|| {
    let version = env!("CARGO_PKG_VERSION");
    let commit = env!("BUILD_COMMIT");
    format!("{version} (commit {commit}, feature level {})", coracle_server::FEATURE_LEVEL)
});

/// Coordination service: replicated keys, locks and sessions, driven by plain HTTP.
#[derive(Debug, Parser)]
#[command(
    name = "coracle",
    version = VERSION.as_str(),
    max_term_width = 110,
    after_help = "Examples:\n  coracle dev --ephemeral                     start a temporary three-node cluster on this machine\n  \
                  coracle kv put app/color blue\n  coracle kv watch --prefix app/\n  \
                  coracle lock deploy -- ./deploy.sh\n\nExit codes: 0 success, 1 error, 2 invalid usage, 3 not found, 4 condition \
                  failed or not acquired,\n5 cluster unavailable, 6 authentication failed or permission denied, 124 wait timed out, 125 claim lost.\n\
    A command that runs another program otherwise exits with that program's code."
)]
pub struct Args {
    #[command(flatten)]
    pub connection: Connection,
    #[command(subcommand)]
    pub command: Command,
}

impl Args {
    /// The definition of the command line, with its help arranged under headings.
    pub fn definition() -> clap::Command {
        help::arrange(guesses::add_aliases(Self::command()))
    }

    /// Parses this process's arguments. Exits the process after printing help or a usage error.
    pub fn parse_or_exit() -> Self {
        let root = Self::definition();
        let words = dash_values::escape_dash_values(&root, std::env::args_os());
        let parsed =
            root.try_get_matches_from(&words).and_then(|mut found| Self::from_arg_matches_mut(&mut found));
        let parsed = parsed.and_then(|args| {
            let is_serve = matches!(args.command, Command::Serve(_));
            serve::client_flag_error(&words).filter(|_| is_serve).map_or(Ok(args), Err)
        });
        parsed.unwrap_or_else(|error| {
            if let Some(call) = guesses::for_usage_error(&words).filter(|_| error.use_stderr()) {
                report!("coracle: {call}");
            }
            serve::exit_with_usage_error(&words, &error)
        })
    }
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a server node
    Serve(serve::ServeArgs),
    /// Run a server node with etcd's flags, variables or configuration file
    Etcd(etcd::EtcdArgs),
    /// Run a local development cluster; Ctrl-C stops it
    Dev(dev::DevArgs),
    /// Create and revoke TLS certificates, and generate the peer secret
    #[command(subcommand)]
    Cert(cert::CertCommand),
    /// Read, write and watch keys
    #[command(subcommand)]
    Kv(kv::KvCommand),
    /// Hold a lock while a command runs or until interrupted, or manage locks
    Lock(lock::LockArgs),
    /// Hold permits while a command runs or until interrupted, or manage semaphores
    Semaphore(semaphore::SemaphoreArgs),
    /// Campaign in an election, and lead while a command runs or until interrupted
    Elect(election::ElectArgs),
    /// Inspect elections and change their leaders
    #[command(subcommand)]
    Election(election::ElectionCommand),
    /// Send, receive and process queue messages, and manage queues
    #[command(subcommand)]
    Queue(queue::QueueCommand),
    /// Send messages or run a command at set times, once per cluster
    #[command(subcommand)]
    Schedule(schedule::ScheduleCommand),
    /// Take tokens from rate limits that all clients share
    #[command(subcommand)]
    Rate(rate::RateCommand),
    /// Synchronize workers with barriers
    #[command(subcommand)]
    Barrier(barrier::BarrierCommand),
    /// Count down latches and wait for them to open
    #[command(subcommand)]
    Latch(latch::LatchCommand),
    /// Read and update counters, and allocate blocks of IDs
    #[command(subcommand)]
    Counter(counter::CounterCommand),
    /// Join groups and list their members
    #[command(subcommand)]
    Group(group::GroupCommand),
    /// Check fencing tokens on behalf of stores that cannot check them
    #[command(subcommand)]
    Fence(fence::FenceCommand),
    /// Register and discover service instances
    #[command(subcommand)]
    Service(service::ServiceCommand),
    /// Publish and subscribe to topics
    #[command(subcommand)]
    Topic(topic::TopicCommand),
    /// Manage sessions (leases), to which locks and ephemeral keys are attached
    #[command(subcommand)]
    Session(session::SessionCommand),
    /// Run a transaction: check conditions, then apply operations atomically
    Txn(txn::TxnArgs),
    /// Stream the changes of all resource types
    Events(events::EventsArgs),
    /// List past events, newest first
    History(history::HistoryArgs),
    /// Show whether a node can be lost, and what needs attention
    Summary(summary::SummaryArgs),
    /// Inspect the cluster, and change its members and settings
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Create or update the roles, users, queues and other objects that a file declares
    Apply(apply::ApplyArgs),
    /// Enable authentication and write the first admin token to a file
    Init(auth::InitArgs),
    /// Manage roles, which define permissions and limits
    #[command(subcommand)]
    Role(auth::role::RoleCommand),
    /// Manage users, their roles and their passwords
    #[command(subcommand)]
    User(auth::user::UserCommand),
    /// Manage access tokens for programs
    #[command(subcommand)]
    Token(auth::token::TokenCommand),
    /// Show your identity and permissions
    #[command(after_help = "Example:\n  coracle whoami --user ann")]
    Whoami,
    /// Enable or disable authentication, check permissions, and log in or out
    #[command(subcommand)]
    Auth(auth::AuthCommand),
    /// Save, verify and restore backups
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),
    /// Import keys, leases, users and roles from a running etcd or an etcd snapshot
    ImportEtcd(import_etcd::ImportEtcdArgs),
    /// Check whether a node is ready to serve requests; exits with code 5 if not
    #[command(after_help = ready::HELP)]
    Ready,
    /// Create a new cluster from one member's data, after quorum is permanently lost
    Recover(restore::RecoverArgs),
    /// Move a stopped node's data aside, so that it can join as a new member
    Reset(snapshot::in_place::ResetArgs),
    /// Discard the history of old revisions
    Compact(maintenance::CompactArgs),
    /// Print the state hash, which is the same on all nodes at the same revision
    #[command(after_help = "Example:\n  coracle hash -o raw")]
    Hash,
    /// Benchmark the cluster's throughput and latency from this machine
    Bench(bench::BenchArgs),
    /// Print a shell completion script
    #[command(after_help = "Example:\n  coracle completion bash > /etc/bash_completion.d/coracle")]
    Completion {
        /// Shell to generate the script for
        shell: Shell,
    },
    /// Print the versions of this program and of the server
    #[command(after_help = "Example:\n  coracle version -o json")]
    Version,
}

impl Command {
    /// The `--file` argument of commands that read a value from a file.
    pub fn value_file(&self) -> Option<&std::path::PathBuf> {
        match self {
            Self::Kv(kv::KvCommand::Put(kv::KvPutArgs { value, .. }))
            | Self::Queue(queue::QueueCommand::Send(queue::QueueSendArgs { value, .. }))
            | Self::Topic(topic::TopicCommand::Pub(topic::TopicPubArgs { value, .. })) => value.file.as_ref(),
            _ => None,
        }
    }

    /// Whether the command sends no request to the HTTP API, and so has no curl equivalent.
    pub fn is_local(&self) -> bool {
        matches!(
            self,
            Self::Serve(_)
                | Self::Etcd(_)
                | Self::Dev(_)
                | Self::Cert(_)
                | Self::Snapshot(
                    snapshot::SnapshotCommand::Verify { .. } | snapshot::SnapshotCommand::Restore(_)
                )
                | Self::Token(auth::token::TokenCommand::Generate | auth::token::TokenCommand::Rescue { .. })
                | Self::Recover(_)
                | Self::Reset(_)
                | Self::Completion { .. }
        )
    }

    /// Whether the request carries its credentials in the body instead of a header.
    pub fn has_credentials_in_body(&self) -> bool {
        matches!(self, Self::Init(_) | Self::Auth(auth::AuthCommand::Login))
    }

    /// Whether the command is long-running and typically started at boot, alongside the nodes.
    pub fn is_long_running(&self) -> bool {
        matches!(
            self,
            Self::Elect(_)
                | Self::Queue(queue::QueueCommand::Work(_))
                | Self::Schedule(schedule::ScheduleCommand::Run(_))
                | Self::Service(service::ServiceCommand::Register(_))
        )
    }

    /// Whether the command reads or waits before it writes, so that `--stale` must be rejected up front. For all other
    /// commands, the client library rejects the write early enough.
    pub fn rejects_stale(&self) -> bool {
        self.is_long_running()
            || matches!(
                self,
                Self::Kv(kv::KvCommand::Edit(_) | kv::KvCommand::Import(_))
                    | Self::Apply(_)
                    | Self::Bench(_)
                    | Self::ImportEtcd(_)
                    | Self::Init(_)
            )
    }

    /// Whether the command may run a user's program, with which it then shares the terminal.
    pub fn may_run_child(&self) -> bool {
        matches!(
            self,
            Self::Lock(_)
                | Self::Semaphore(_)
                | Self::Elect(_)
                | Self::Service(_)
                | Self::Queue(queue::QueueCommand::Work(_))
                | Self::Schedule(schedule::ScheduleCommand::Run(_))
                | Self::Kv(kv::KvCommand::Edit(_))
        ) || matches!(self, Self::Kv(kv::KvCommand::Watch(watch)) if !watch.command.is_empty())
            || matches!(self, Self::Barrier(barrier::BarrierCommand::Enter(enter)) if !enter.command.is_empty())
    }
}
