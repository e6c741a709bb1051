//! The `coracle` binary, which is both the server (`coracle serve`) and the command-line client.
//!
//! `args` defines the command line, `commands` implements each command, `support` has the code that commands share,
//! and `supervisor` runs child processes. Data goes to standard output, and all messages go to standard error. The
//! exit codes are in `support/exit.rs`.

#[macro_use]
mod say;

mod access;
mod args;
mod barrier;
mod bench;
mod bytes_arg;
mod cert;
mod claim;
mod cluster;
mod cluster_health;
mod cluster_members;
mod cluster_replace;
mod cluster_set;
mod connection;
mod content_types;
mod counter;
mod curl;
mod dashes;
mod dev;
mod dev_ports;
mod dev_tls;
mod election;
mod environment;
mod ephemeral;
mod events;
mod exclude;
mod exit;
mod export;
mod fence;
mod files;
mod group;
mod import;
mod import_etcd;
mod import_steps;
mod input;
mod kv;
mod kv_edit;
mod kv_list;
mod kv_run;
mod kv_watch;
mod latch;
mod lock;
mod output;
mod password;
mod progress;
mod proof;
mod queue;
mod ready;
mod restore;
mod script;
mod semaphore;
mod serve;
mod service;
mod service_run;
mod session;
mod snapshot;
mod snapshot_save;
mod subscription;
mod supervisor;
mod topic;
mod txn;
mod upkeep;
mod value_arg;
mod which;
mod worker;

use std::io::Write;
use std::process::ExitCode;

use clap::CommandFactory;
use coracle_client::Error;
use coracle_client::api::Code;

use crate::args::{Args, Command};
use crate::connection::Connection;
use crate::exit::Failure;

fn main() -> ExitCode {
    match supervisor::play_part().unwrap_or_else(|| run(Args::of_process())) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

fn run(args: Args) -> Result<(), Failure> {
    let Args { connection, command } = args;
    let is_client = !matches!(command, Command::Serve(_) | Command::Dev(_) | Command::Completion { .. });
    let connection = if is_client { connection.settled(command.is_service())? } else { connection };
    if connection.stale && command.holds_or_writes() {
        return Err(Failure::Usage("--stale applies only to reads, and this command writes".into()));
    }
    if connection.curl { curl::show(&connection, command, execute) } else { execute(&connection, command) }
}

fn execute(connection: &Connection, command: Command) -> Result<(), Failure> {
    match command {
        Command::Serve(serve) => serve::run(&serve),
        Command::Cert(cert) => cert::run(connection.output(), cert),
        Command::Completion { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Args::command(), "coracle", &mut script);
            Ok(std::io::stdout().write_all(&script)?)
        }
        command => {
            if command.may_run_another() {
                environment::hand_down(connection);
            }
            supervisor::signals::start(command.may_run_another())?;
            let runtime =
                tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
            let changes_members = matches!(
                command,
                Command::Cluster(cluster::Cluster::Replace { .. } | cluster::Cluster::Remove { .. })
            );
            let result = runtime.block_on(async {
                match command {
                    Command::Dev(dev) => dev::run(dev).await,
                    Command::Kv(kv) => kv::run(connection, kv).await,
                    Command::Lock(lock) => lock::run(connection, lock).await,
                    Command::Semaphore(semaphore) => semaphore::run(connection, semaphore).await,
                    Command::Elect(elect) => election::elect(connection, elect).await,
                    Command::Election(election) => election::run(connection, election).await,
                    Command::Queue(queue) => queue::run(connection, queue).await,
                    Command::Barrier(barrier) => barrier::run(connection, barrier).await,
                    Command::Latch(latch) => latch::run(connection, latch).await,
                    Command::Counter(counter) => counter::run(connection, counter).await,
                    Command::Group(group) => group::run(connection, group).await,
                    Command::Fence(fence) => fence::run(connection, fence).await,
                    Command::Service(service) => service::run(connection, service).await,
                    Command::Topic(topic) => topic::run(connection, topic).await,
                    Command::Session(session) => session::run(connection, session).await,
                    Command::Txn(txn) => txn::run(connection, txn).await,
                    Command::Events(events) => events::run(connection, events).await,
                    Command::Cluster(cluster) => cluster::run(connection, cluster).await,
                    Command::Init(init) => access::init(connection, init).await,
                    Command::Role(role) => access::role::run(connection, role).await,
                    Command::User(user) => access::user::run(connection, user).await,
                    Command::Token(token) => access::token::run(connection, token).await,
                    Command::Whoami => access::whoami(connection).await,
                    Command::Auth(auth) => access::run(connection, auth).await,
                    Command::Snapshot(snapshot) => snapshot::run(connection, snapshot).await,
                    Command::ImportEtcd(import) => import_etcd::run(connection, import).await,
                    Command::Ready => ready::run(connection).await,
                    Command::Recover(recover) => restore::recover(connection, recover).await,
                    Command::Compact(compact) => upkeep::compact(connection, compact).await,
                    Command::Hash => upkeep::hash(connection).await,
                    Command::Bench(bench) => bench::run(connection, bench).await,
                    Command::Version => cluster::version(connection).await,
                    Command::Serve(_) | Command::Cert(_) | Command::Completion { .. } => unreachable!(),
                }
            });
            let usable = runtime.block_on(access::advice::usable_prefixes(connection, &result));
            // Give the client time to release what was dropped, but do not let a hanging DNS lookup block the exit.
            runtime.shutdown_timeout(std::time::Duration::from_secs(1));
            if let Err(Failure::Client(error @ Error::Unreachable { .. })) = &result {
                say!("coracle: {error}");
                connection.advise();
                return Err(Failure::Exit(exit::UNAVAILABLE));
            }
            if let Err(Failure::Client(error)) = &result
                && error.code() == Some(Code::NoLeader)
                && !connection.stale
            {
                say!("coracle: {error}");
                if changes_members {
                    say!("coracle: {}", cluster_replace::WITHOUT_LEADER);
                } else {
                    say!(
                        "coracle: to read without a leader, add --stale, which shows the responding node's local state"
                    );
                }
                return Err(Failure::Exit(exit::UNAVAILABLE));
            }
            if let Err(Failure::Client(error)) = &result
                && let Some(advice) = error.problem().and_then(|problem| connection.proof.advice(problem))
            {
                say!("coracle: {error}");
                say!("coracle: {advice}");
                if let Some(prefixes) = usable {
                    say!("coracle: {prefixes}");
                }
                return Err(Failure::Exit(exit::NOT_ALLOWED));
            }
            result
        }
    }
}
