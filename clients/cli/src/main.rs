//! The `coracle` binary, which is both the server (`coracle serve`) and the command-line client.
//!
//! `args` defines the command line, `commands` implements each command, `support` has the code that commands share,
//! and `supervisor` runs child processes. Data goes to standard output, and all messages go to standard error. The
//! exit codes are in `support/exit.rs`.

#[macro_use]
mod stderr;

mod args;
mod commands;
mod supervisor;
mod support;

use std::io::Write;
use std::process::ExitCode;

use coracle_client::Error;
use coracle_client::api::ErrorCode;

use crate::args::{Args, Command};
use crate::support::connection::Connection;
use crate::support::exit::Failure;

fn main() -> ExitCode {
    let result = supervisor::run_as_helper().or_else(commands::etcd::run_if_requested);
    match result.unwrap_or_else(|| run(Args::parse_or_exit())) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

fn run(args: Args) -> Result<(), Failure> {
    let Args { connection, command } = args;
    let is_client = !matches!(command, Command::Serve(_) | Command::Dev(_) | Command::Completion { .. });
    let connection = if is_client { connection.resolve(command.is_long_running())? } else { connection };
    if connection.stale && command.rejects_stale() {
        return Err(Failure::stale_write());
    }
    if connection.curl { show_curl(&connection, command) } else { execute(&connection, command) }
}

/// Implements `--curl`: gets the curl command for `command`, and adds the connection's options to it.
fn show_curl(connection: &Connection, command: Command) -> Result<(), Failure> {
    if command.is_local() {
        return Err(Failure::Usage("there is no curl command for this: it sends no HTTP request".into()));
    }
    let shown = if command.has_credentials_in_body() { connection.anonymous() } else { connection.clone() };
    let file = command.value_file().cloned();
    let runs_child = command.may_run_child() && std::env::args_os().any(|word| word == "--");
    match execute(connection, command) {
        Err(Failure::Client(Error::Shown(line))) => {
            if runs_child {
                report!(
                    "coracle: the printed command runs until Ctrl-C, and does not run the command after --"
                );
            }
            Err(Error::Shown(support::curl::add_connection_options(&shown, line, file.as_ref())).into())
        }
        other => other,
    }
}

/// Runs a command that needs the async runtime.
async fn dispatch(connection: &Connection, command: Command) -> Result<(), Failure> {
    match command {
        Command::Dev(dev) => commands::dev::run(dev).await,
        Command::Kv(kv) => commands::kv::run(connection, kv).await,
        Command::Lock(lock) => commands::recipes::lock::run(connection, lock).await,
        Command::Semaphore(semaphore) => commands::recipes::semaphore::run(connection, semaphore).await,
        Command::Elect(elect) => commands::recipes::election::elect(connection, elect).await,
        Command::Election(election) => commands::recipes::election::run(connection, election).await,
        Command::Queue(queue) => commands::recipes::queue::run(connection, queue).await,
        Command::Schedule(schedule) => commands::recipes::schedule::run(connection, schedule).await,
        Command::Rate(rate) => commands::recipes::rate::run(connection, rate).await,
        Command::Barrier(barrier) => commands::recipes::barrier::run(connection, barrier).await,
        Command::Latch(latch) => commands::recipes::latch::run(connection, latch).await,
        Command::Counter(counter) => commands::recipes::counter::run(connection, counter).await,
        Command::Group(group) => commands::recipes::group::run(connection, group).await,
        Command::Fence(fence) => commands::recipes::fence::run(connection, fence).await,
        Command::Service(service) => commands::recipes::service::run(connection, service).await,
        Command::Topic(topic) => commands::recipes::topic::run(connection, topic).await,
        Command::Session(session) => commands::session::run(connection, session).await,
        Command::Txn(txn) => commands::txn::run(connection, txn).await,
        Command::Events(events) => commands::events::run(connection, events).await,
        Command::History(history) => commands::history::run(connection, history).await,
        Command::Summary(summary) => commands::cluster::summary::run(connection, summary).await,
        Command::Cluster(cluster) => commands::cluster::run(connection, cluster).await,
        Command::Apply(apply) => commands::apply::run(connection, apply).await,
        Command::Init(init) => commands::auth::init(connection, init).await,
        Command::Role(role) => commands::auth::role::run(connection, role).await,
        Command::User(user) => commands::auth::user::run(connection, user).await,
        Command::Token(token) => commands::auth::token::run(connection, token).await,
        Command::Whoami => commands::auth::whoami(connection).await,
        Command::Auth(auth) => commands::auth::run(connection, auth).await,
        Command::Snapshot(snapshot) => Box::pin(commands::snapshot::run(connection, snapshot)).await,
        Command::ImportEtcd(import) => commands::import_etcd::run(connection, import).await,
        Command::Ready => commands::cluster::ready::run(connection).await,
        Command::Recover(recover) => commands::snapshot::restore::recover(connection, recover).await,
        Command::Reset(reset) => commands::snapshot::in_place::reset(reset).await,
        Command::Compact(compact) => commands::cluster::maintenance::compact(connection, compact).await,
        Command::Hash => commands::cluster::maintenance::hash(connection).await,
        Command::Bench(bench) => commands::bench::run(connection, bench).await,
        Command::Version => commands::cluster::version(connection).await,
        Command::Serve(_) | Command::Etcd(_) | Command::Cert(_) | Command::Completion { .. } => {
            unreachable!()
        }
    }
}

fn execute(connection: &Connection, command: Command) -> Result<(), Failure> {
    match command {
        Command::Serve(serve) => commands::serve::run(&serve),
        Command::Etcd(_) => Err(Failure::Usage("`coracle etcd` takes no options before its name".into())),
        Command::Dev(dev) if dev.fixture => commands::dev::fixture::run(),
        Command::Cert(cert) => commands::cert::run(connection.output(), cert),
        Command::Completion { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Args::definition(), "coracle", &mut script);
            Ok(std::io::stdout().write_all(&script)?)
        }
        command => execute_async(connection, command),
    }
}

/// Runs a command that needs the async runtime.
fn execute_async(connection: &Connection, command: Command) -> Result<(), Failure> {
    if command.may_run_child() {
        support::child_env::record_connection(connection);
    }
    supervisor::signal_thread::start(command.may_run_child())?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;

    let changes_members = matches!(
        command,
        Command::Cluster(
            commands::cluster::ClusterCommand::Replace { .. }
                | commands::cluster::ClusterCommand::Delete { .. }
        )
    );
    let result = runtime.block_on(dispatch(connection, command));
    let prefixes_hint = runtime.block_on(support::auth_hints::listable_prefixes_hint(connection, &result));
    // Give the client time to release what was dropped, but do not let a hanging DNS lookup block the exit.
    runtime.shutdown_timeout(std::time::Duration::from_secs(1));

    result.map_err(|failure| match failure {
        Failure::Client(error) => explain_error(connection, error, changes_members, prefixes_hint),
        other => other,
    })
}

/// Reports `error` with advice, if there is any. Otherwise returns it unreported.
fn explain_error(
    connection: &Connection,
    error: Error,
    changes_members: bool,
    prefixes_hint: Option<String>,
) -> Failure {
    if let Error::Unreachable { .. } = error {
        report!("coracle: {error}");
        connection.print_unreachable_hints();
        return Failure::Exit(support::exit::UNAVAILABLE);
    }

    if error.error_code() == Some(ErrorCode::NoLeader)
        && !connection.stale
        && !error.problem().is_some_and(|problem| problem.extra.contains_key("reason"))
    {
        report!("coracle: {error}");
        if changes_members {
            report!("coracle: {}", commands::cluster::replace::WITHOUT_LEADER);
        } else {
            report!(
                "coracle: to read without a leader, add --stale, which shows the responding node's local state"
            );
        }
        return Failure::Exit(support::exit::UNAVAILABLE);
    }

    if let Some(advice) = error.problem().and_then(|problem| connection.credentials.error_hint(problem)) {
        report!("coracle: {error}");
        report!("coracle: {advice}");
        if let Some(prefixes) = prefixes_hint {
            report!("coracle: {prefixes}");
        }
        return Failure::Exit(support::exit::NOT_ALLOWED);
    }

    Failure::Client(error)
}
