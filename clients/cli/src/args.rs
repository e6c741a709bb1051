//! Defines the top-level command line: the list of commands and their global options.
//!
//! Doc comments on clap types are the `--help` text, here and in every command's module.

mod help;
#[cfg(test)]
mod reference;

use std::sync::LazyLock;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use clap_complete::Shell;

use crate::commands::cluster::{self, maintenance, ready, summary};
use crate::commands::recipes::{
    barrier, counter, election, fence, group, latch, lock, queue, semaphore, service, topic,
};
use crate::commands::snapshot::{self, restore};
use crate::commands::{auth, bench, cert, dev, events, history, import_etcd, kv, serve, session, txn};
use crate::support::connection::Connection;
use crate::support::dash_values;

/// What `--version` prints after the program's name. Packaging scripts take the first word as the version.
static VERSION: LazyLock<String> = LazyLock::new(|| {
    let (version, commit) = (env!("CARGO_PKG_VERSION"), env!("BUILD_COMMIT"));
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
        help::arrange(Self::command())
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
        parsed.unwrap_or_else(|error| serve::exit_with_usage_error(&words, &error))
    }
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a server node
    Serve(serve::ServeArgs),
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
    /// Import keys and leases from a running etcd or an etcd snapshot
    ImportEtcd(import_etcd::ImportEtcdArgs),
    /// Check whether a node is ready to serve requests; exits with code 5 if not
    #[command(after_help = ready::HELP)]
    Ready,
    /// Create a new cluster from one member's data, after quorum is permanently lost
    Recover(restore::RecoverArgs),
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
                | Self::Dev(_)
                | Self::Cert(_)
                | Self::Snapshot(
                    snapshot::SnapshotCommand::Verify { .. } | snapshot::SnapshotCommand::Restore(_)
                )
                | Self::Token(auth::token::TokenCommand::Generate | auth::token::TokenCommand::Rescue { .. })
                | Self::Recover(_)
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
                | Self::Kv(kv::KvCommand::Edit(_))
        ) || matches!(self, Self::Kv(kv::KvCommand::Watch(watch)) if !watch.command.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn parse(line: &str) -> Result<Args, clap::Error> {
        Args::try_parse_from(line.split(' '))
    }

    #[test]
    fn the_definition_is_consistent() {
        Args::definition().debug_assert();
    }

    /// An option with the same name as a global one would silently receive the global option's value or default.
    #[test]
    fn no_command_shadows_a_global_option() {
        fn walk(command: &clap::Command, global: &[(String, Option<String>)]) {
            for arg in command.get_arguments().filter(|arg| !arg.is_global_set()) {
                let (id, long) = (arg.get_id().as_str(), arg.get_long());
                let taken = |(of, by): &&(String, Option<String>)| {
                    of == id || (long.is_some() && long == by.as_deref())
                };
                let shadowed = global.iter().find(taken);
                assert_eq!(shadowed, None, "{} {id}", command.get_name());
            }
            command.get_subcommands().for_each(|inner| walk(inner, global));
        }
        let root = Args::command();
        let global = root.get_arguments().filter(|arg| arg.is_global_set());
        let global: Vec<_> =
            global.map(|a| (a.get_id().to_string(), a.get_long().map(str::to_owned))).collect();
        assert!(global.iter().any(|(id, _)| id == "timeout"));
        root.get_subcommands().for_each(|command| walk(command, &global));
    }

    #[test]
    fn every_command_has_examples() {
        fn walk(command: &clap::Command, path: &str, missing: &mut BTreeSet<String>) {
            let path = format!("{path} {}", command.get_name());
            let helped = command.get_after_help().is_some_and(|help| help.to_string().contains("Example"));
            if !command.has_subcommands() && !command.is_hide_set() && command.get_name() != "help" && !helped
            {
                missing.insert(path.clone());
            }
            command.get_subcommands().for_each(|inner| walk(inner, &path, missing));
        }
        let mut missing = BTreeSet::new();
        walk(&Args::command(), "", &mut missing);
        assert_eq!(missing, BTreeSet::new());
    }

    /// The commands and aliases of version 0.1.1, as `PARENT: NAMES`.
    const RELEASED: &str = "\
        : serve dev cert kv lock semaphore elect election queue barrier latch counter group fence service topic
        : session txn events cluster init role user token whoami auth
        : snapshot import-etcd ready recover compact hash bench completion version
        cert: authority node server client revoke secret
        kv: get put del rm delete ls tree watch history edit import export
        lock: hold ls show break transfer
        semaphore: hold ls show limit break transfer
        election: ls show observe resign transfer
        queue: send receive ack nack peek rm ls show config delete purge redrive pause resume open break work
        barrier: create enter leave ls show open close await rm
        latch: create down await ls show rm
        counter: get ls add set rm
        group: join ls show rm
        fence: check ls show rm
        service: register deregister ls show pick watch drain config
        topic: pub sub ls show config delete subscription
        topic subscription: set ls show delete receive ack nack seek
        session: ls show rm renew new
        cluster: status members join replace remove promote transfer set health
        role: set show ls list rm delete
        user: add set password show ls list rm delete
        token: new show ls list revoke rm delete draw rescue
        auth: status open close login logout
        snapshot: save verify restore";

    fn find<'a>(root: &'a clap::Command, path: &str) -> &'a clap::Command {
        path.split_whitespace().fold(root, |parent, word| {
            parent.find_subcommand(word).unwrap_or_else(|| panic!("no such command: coracle {path}"))
        })
    }

    /// Scripts depend on these spellings, so none may be removed.
    #[test]
    fn released_commands_still_exist() {
        let root = Args::command();
        for line in RELEASED.lines() {
            let (parent, names) = line.split_once(':').unwrap();
            for name in names.split_whitespace() {
                find(&root, &format!("{parent} {name}"));
            }
        }
    }

    #[test]
    fn released_spellings_are_aliases_of_the_standard_names() {
        let root = Args::command();
        for (released, name) in [
            ("auth close", "enable"),
            ("auth open", "disable"),
            ("token draw", "generate"),
            ("token delete", "revoke"),
            ("cert authority", "ca"),
            ("cluster remove", "delete"),
            ("kv del", "delete"),
            ("queue rm", "delete-message"),
            ("queue delete", "delete"),
        ] {
            assert_eq!(find(&root, released).get_name(), name, "{released}");
        }
        for parent in ["kv", "role", "user", "session", "group", "counter", "fence", "barrier", "latch"] {
            assert_eq!(find(&root, &format!("{parent} rm")).get_name(), "delete", "{parent}");
        }
    }

    #[test]
    fn valid_command_lines_parse() {
        for line in [
            "coracle serve",
            "coracle serve --data d --name n1 --listen 127.0.0.1:1 --peer-listen 127.0.0.1:2 --print-config",
            "coracle serve --initial-cluster n1=127.0.0.1:7071,n2=127.0.0.1:7171 --quota 1GiB",
            "coracle dev --nodes 5 --ephemeral --base-port 9000",
            "coracle kv put a b --if-match 41 --ttl 30s",
            "coracle kv put a --if-absent",
            "coracle kv get a -o json --url http://h:1,http://h:2",
            "coracle -o ndjson kv ls app/",
            "coracle kv watch --prefix app/ --after 7",
            "coracle kv import dir --prefix x/",
            "coracle kv export dir --prefix x/",
            "coracle barrier create job --kind double --parties 5 --at-least",
            "coracle barrier enter step w1 --wait 10m --ttl 1m",
            "coracle barrier enter step w1 --durable",
            "coracle barrier leave job w1 --wait 0",
            "coracle latch create deploy --members api,db,web",
            "coracle latch await nightly --wait 2h",
            "coracle counter add seats -2 --min 0 --max 100",
            "coracle counter set sold -7 --if-match 41",
            "coracle group join workers w1 --payload 10.0.0.7 --ttl 30s",
            "coracle group show workers --min 3 --wait 1m",
            "coracle fence check printer-7 811",
            "coracle bench",
            "coracle bench put queue --clients 64 --time 10s --value-size 0",
            "coracle lock deploy",
            "coracle lock deploy --shared --wait 1m --ttl 30s --grace 5s -- make -j2",
            "coracle lock ls",
            "coracle semaphore gpu --limit 4 --permits 2 --wait 1m -- ./train.sh --fast",
            "coracle semaphore limit gpu 8",
            "coracle elect cron --value here --priority 9 -- ./cron.sh",
            "coracle election observe cron",
            "coracle election resign cron --session 7587d8aa00000001 --rejoin",
            "coracle lock show deploy",
            "coracle lock hold show -- true",
            "coracle lock break deploy --reason stuck",
            "coracle lock transfer deploy --from 7587d8aa00000001 --to 7587d8aa00000002",
            "coracle queue ls mail.",
            "coracle barrier ls",
            "coracle latch ls night",
            "coracle latch rm --prefix build-",
            "coracle counter ls",
            "coracle group ls",
            "coracle fence ls printer",
            "coracle recover --from old --data new",
            "coracle snapshot save dir --keep 48 --every 1h",
            "coracle snapshot save - --stale",
            "coracle snapshot verify -",
            "coracle kv get a --stale",
            "coracle compact --keep 100",
            "coracle hash",
            "coracle queue send mail hello --group g --priority 9 --delay 5m --dedup-id 7 --header a=b",
            "coracle queue receive mail --max 10 --wait 20s --visibility 1m --ack",
            "coracle queue nack mail r1:1-0.2 --delay 1m --uncounted --fatal --reason why",
            "coracle queue peek mail --state in-flight",
            "coracle queue open gather --signal go --held locks/boss --fence 7",
            "coracle queue work mail --parallel 4 -- ./deliver.sh --fast",
            "coracle topic pub orders.paid x --about k --ttl 1h --expect-last-seq 0 --header a=b",
            "coracle topic sub orders.> --from 2026-11-22T05:40:11Z",
            "coracle topic config settings --max-per-key 1 --reject",
            "coracle topic subscription set orders.* ship --from first --exclusive --filter a.*",
            "coracle topic subscription receive orders.paid mailer --max 10 --wait 20s --ack",
            "coracle topic subscription nack orders.paid mailer r1:x --delay 1m --fatal",
            "coracle session new --ttl 1m --name x --hold",
            "coracle service register web --port 80 --tag a --tag b --meta owner=ann -- ./serve --port 80",
            "coracle service register db --address db.example --permanent",
            "coracle service register db --port 5432 --check tcp --check-interval 1s --check-timeout 500ms",
            "coracle service watch web --settle 1s --min 2",
            "coracle service ls",
            "coracle service show web",
            "coracle service pick web --strategy sticky --for ann -n 3 --exclude a --exclude b --wait 5s",
            "coracle service watch web -- ./reload.sh",
            "coracle service drain web web-1 --deadline 1m",
            "coracle service config web --protect 0.5",
            "coracle txn file.json",
            "coracle events --family locks",
            "coracle cluster join n4 --peer h:1 --client-url http://h:2",
            "coracle completion zsh",
            "coracle version --curl",
        ] {
            parse(line).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
    }

    #[test]
    fn invalid_command_lines_are_usage_errors() {
        for line in [
            "coracle",
            "coracle kv",
            "coracle kv get",
            "coracle kv put a b --if-match 41 --if-absent",
            "coracle kv put a b --ttl 30s --session 7587d8aa00000001",
            "coracle kv put a --ttl 1parsec",
            "coracle kv get a -o yaml",
            "coracle lock",
            "coracle lock deploy --wait soon",
            "coracle compact",
            "coracle compact --keep 1 --revision 2",
            "coracle snapshot save dir --keep 0",
            "coracle snapshot save dir --every 10ms",
            "coracle dev --nodes 0",
            "coracle queue work mail",
            "coracle queue send mail x --priority 10",
            "coracle queue open gather --held locks/boss",
            "coracle topic sub orders.paid --from nowhere",
            "coracle topic sub orders.paid --from first --after 1",
            "coracle serve --what 1",
            "coracle session show nonsense",
            "coracle service register",
            "coracle service register web --meta owner",
            "coracle service register web --permanent -- ./serve",
            "coracle service pick web --strategy best",
            "coracle service config web --protect 2",
            "coracle completion tcsh",
        ] {
            let error = parse(line).expect_err(line);
            assert_eq!(error.exit_code(), 2, "{line}");
        }
    }

    #[test]
    fn what_follows_two_dashes_belongs_to_the_command() {
        let Command::Lock(lock) = parse("coracle lock deploy -- make --wait -- x").unwrap().command else {
            panic!()
        };
        assert_eq!(lock.hold.claim.command, ["make", "--wait", "--", "x"]);
        assert_eq!(lock.hold.name.as_deref(), Some("deploy"));
    }
}
