//! The `snapshot restore` and `recover` commands, which bootstrap a new cluster from a backup or from one member's
//! data directory.

use std::io::{self, IsTerminal};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use clap::builder::{PathBufValueParser, TypedValueParser};
use coracle_client::api::{Instant, Span};
use coracle_client::quote;
use coracle_server::backup::family_word;
use coracle_server::{Config, Replacement, RestoreParameters, RestoreReport, RestoreSummary, config};
use serde_json::json;
use tempfile::NamedTempFile;

use super::in_place;
use super::start_command::StartCommand;
use crate::support::connection::Connection;
use crate::support::exit::{ERROR, Failure};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "This creates the data directory of a new cluster, without contacting any node. As with `serve`, settings come \
from flags, environment variables and the configuration file. The old cluster's sessions, locks and receipts \
end, and messages that were in flight are requeued.

Pass either --replace or --trial. Before you replace a cluster, disable its members: if a majority of them restarts, \
it can serve as a second cluster until it connects to the new one.

Examples:
  coracle snapshot restore today.snap --replace --data /var/lib/coracle      one node; others can then --join it
  coracle snapshot restore today.snap --replace --data /var/lib/coracle --name n1 --epoch 1798200000 \\
      --initial-cluster n1=10.0.0.1:7071,n2=10.0.0.2:7071,n3=10.0.0.3:7071      on each node, with its name
  coracle snapshot restore today.snap --trial --data ./trial      a copy to examine"
)]
pub struct RestoreArgs {
    /// Backup file from `snapshot save`, or - for standard input
    #[arg(value_parser = PathBufValueParser::new().try_map(config::path))]
    file: PathBuf,
    /// Data directory to create for the node; it must be empty, unless you pass --in-place
    #[arg(long, value_name = "DIR")]
    data: Option<String>,
    /// Name of the node
    #[arg(long)]
    name: Option<String>,
    /// Names and peer addresses of all initial members, if there are several
    #[arg(long, value_name = "NAME=HOST:PORT,…")]
    initial_cluster: Option<String>,
    /// Cluster token, the same as you will pass to `serve`
    #[arg(long, value_name = "TEXT")]
    cluster_token: Option<String>,
    #[arg(long, value_name = "FILE", help = "The node's TOML configuration file [env: CORACLE_CONFIG=]")]
    config: Option<PathBuf>,
    /// Restore even though the settings include `join`; only this node is restored, and the others start empty
    #[arg(long, conflicts_with = "initial_cluster")]
    alone: bool,
    /// Replace the old cluster: its members stop permanently when they connect to the new one, even if they are serving
    #[arg(long, conflicts_with = "trial")]
    replace: bool,
    #[command(flatten)]
    begin: NewClusterArgs,
}

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Use this when a majority of the members is permanently lost, or their data directories are inconsistent with \
each other. Choose the member whose last log entry has the highest term, and then the highest index; the command \
prints both. The old files are not modified. Writes that only other members acknowledged are lost. The \
new cluster has one member; start the others with empty directories and --join.

Disable the lost members first: if they restart, they can form a majority and serve as a second cluster. Run the \
new cluster at the old member's peer address. Old members that connect to it there stop permanently, even if \
their cluster is serving. To examine a copy of a live cluster's data, pass --trial.

Example:
  coracle recover --from /var/lib/coracle --data /var/lib/coracle-new
  coracle serve --data /var/lib/coracle-new --listen 10.0.0.1:7070 --peer-listen 10.0.0.1:7071 --peer-secret-file peer.secret"
)]
pub struct RecoverArgs {
    /// Data directory of a member that is not running
    #[arg(long, value_name = "DIR", value_parser = PathBufValueParser::new().try_map(config::path))]
    from: PathBuf,
    /// Data directory to create for the new single-node cluster; it must be empty
    #[arg(long, value_name = "DIR", value_parser = PathBufValueParser::new().try_map(config::path))]
    #[arg(required_unless_present = "in_place", conflicts_with = "in_place")]
    data: Option<PathBuf>,
    /// Use only the checkpoint, and lose all writes after it; a last resort if the log is damaged
    #[arg(long)]
    without_log: bool,
    #[command(flatten)]
    begin: NewClusterArgs,
}

#[derive(Debug, clap::Args)]
struct NewClusterArgs {
    /// Time of the restore, as `date +%s` prints it; must be the same on all initial members [default: now]
    #[arg(long, value_name = "SECONDS")]
    epoch: Option<u64>,
    /// Counter to advance, and by how much, so that it issues no ID twice. Use more IDs than the old cluster can
    /// have issued since this data was saved. Can be repeated
    #[arg(long, value_name = "NAME=COUNT", value_parser = parse_counter_advance)]
    advance_counter: Vec<(String, i64)>,
    /// Make a copy that never stops a member of the old cluster
    #[arg(long)]
    trial: bool,
    /// Replace the node's data directory, and keep the old one beside it as DIR.old-N
    #[arg(long, conflicts_with = "trial")]
    in_place: bool,
}

impl NewClusterArgs {
    fn into_options(self) -> RestoreParameters {
        let replacement = if self.trial { Replacement::Trial } else { Replacement::Declared };
        RestoreParameters { epoch: self.epoch, advance: self.advance_counter, replacement }
    }
}

fn parse_counter_advance(text: &str) -> Result<(String, i64), &'static str> {
    let parsed =
        text.rsplit_once('=').and_then(|(name, count)| Some((name.to_owned(), count.trim().parse().ok()?)));
    parsed
        .filter(|(name, count)| !name.is_empty() && *count > 0)
        .ok_or("expected a counter name and a positive whole number, such as order-ids=1000000")
}

pub async fn restore(connection: &Connection, restore: RestoreArgs) -> Result<(), Failure> {
    let RestoreArgs { file, data, name, initial_cluster, cluster_token, config, alone, replace, begin } =
        restore;
    if !replace && !begin.trial {
        return Err(undecided(begin.in_place));
    }
    if file == Path::new("-") && io::stdin().is_terminal() {
        return Err(Failure::Usage(
            "cannot read a snapshot from a terminal: specify a file, or pipe one in".into(),
        ));
    }

    let flags = [
        ("data", data),
        ("name", name),
        ("initial_cluster", initial_cluster),
        ("cluster_token", cluster_token),
    ];
    let config_file = config;
    let mut config = load_config(flags, config_file.as_deref())?;
    if alone && config.joins() {
        config.initial_cluster.0.clear();
    } else if config.joins() && (config.initial_cluster.0.len() < 2 || begin.epoch.is_none()) {
        let reason = "the settings include `join`, but each restored node would form a separate cluster: restore only one node, with --alone, and start the others with empty directories";
        return Err(abort("restored", reason));
    }

    let in_place = begin.in_place;
    let beginning = begin.into_options();
    let replacement = beginning.replacement;
    let fill = async |data: &Path| {
        let copy = copy_pipe(&file, data)
            .map_err(|error| format!("cannot copy the backup from the pipe: {error}"))?;
        let source = copy.as_ref().map_or(&*file, NamedTempFile::path);
        let mut config = config.clone();
        data.clone_into(&mut config.data);
        let restored = Box::pin(coracle_server::restore(source, &config, beginning)).await;
        restored.map_err(|reason| reason.replace(&*source.to_string_lossy(), &file.to_string_lossy()))
    };
    let restored = in_place::create(&config.data, in_place, fill).await;
    let restored = restored.map_err(|reason| abort("restored", &reason))?;

    let others: Vec<_> =
        config.initial_cluster.0.iter().map(|it| &*it.name).filter(|it| *it != config.name).collect();
    let mut start = StartCommand::new(&restored.cluster.name, &config.data);
    if let Some(file) = &config_file {
        start = start.with_path("config", file);
    } else if !others.is_empty() {
        start.0 += " (add its address flags)";
    }
    print_summary(connection, &restored, &config.data, others.len() + 1, start)?;
    print_restore_notes(&restored, &others, replacement);
    print_warnings(&restored);
    Ok(())
}

/// The error for a restore that does not say what it is for. It has the commands to choose from.
fn undecided(is_in_place: bool) -> Failure {
    let arguments = std::env::args_os().skip(1).map(|it| quote(&it.to_string_lossy()));
    let command = format!("coracle {}", arguments.collect::<Vec<_>>().join(" "));

    let mut text = format!(
        "nothing was restored, because the command needs --replace or --trial\n\
         To replace the old cluster, and stop its members when they connect to the new one:\n  {command} --replace"
    );
    if !is_in_place {
        text = format!("{text}\nTo make a copy that never stops the old cluster:\n  {command} --trial");
    }
    Failure::Usage(text)
}

/// Loads the node's settings from the flags that are set, the environment and `file`.
fn load_config<'a>(
    flags: impl IntoIterator<Item = (&'a str, Option<String>)>,
    file: Option<&Path>,
) -> Result<Config, Failure> {
    let flags = flags.into_iter().filter_map(|(setting, value)| Some((setting.to_owned(), value?)));
    Config::load(flags, std::env::vars_os(), file).map_err(|error| Failure::Usage(error.to_string()))
}

/// Reports what the backup lacks, and what to do about the other members of the new and the old cluster.
fn print_restore_notes(restored: &RestoreSummary, others: &[&str], replacement: Replacement) {
    report!(
        "coracle: the restored data does not include writes after {}",
        last_write_time(&restored.cluster)
    );
    if !others.is_empty() {
        report!(
            "coracle: restore the same file with the same --epoch for {} before you start any of them",
            others.join(" and ")
        );
    }
    if restored.cluster.old_members.len() > 1 {
        warn_of_old_members("the old members", replacement);
    }
}

/// Copies `file` if it is a pipe, because a backup is read twice. The copy is beside `data` if possible, because a
/// container may have no other writable directory.
fn copy_pipe(file: &Path, data: &Path) -> io::Result<Option<NamedTempFile>> {
    let mut pipe: Box<dyn io::Read> = if file == Path::new("-") {
        Box::new(io::stdin())
    } else if file.metadata().is_ok_and(|it| it.file_type().is_fifo()) {
        Box::new(std::fs::File::open(file)?)
    } else {
        return Ok(None);
    };
    let beside = NamedTempFile::with_prefix_in("coracle-unfinished-", data.parent().unwrap_or(data));
    let mut copy = beside.or_else(|_| NamedTempFile::new())?;
    io::copy(&mut pipe, &mut copy)?;
    Ok(Some(copy))
}

pub async fn recover(connection: &Connection, recover: RecoverArgs) -> Result<(), Failure> {
    let data = recover.data.as_ref().unwrap_or(&recover.from);
    let in_place = recover.begin.in_place;
    let beginning = recover.begin.into_options();
    let replacement = beginning.replacement;
    let fill = async |data: &Path| {
        Box::pin(coracle_server::recover(&recover.from, data, recover.without_log, beginning)).await
    };
    let restored = in_place::create(data, in_place, fill).await;
    let restored = restored.map_err(|reason| abort("recovered", &reason))?;

    let RestoreReport { name, old_members, revision, .. } = &restored.cluster;
    let mut start = StartCommand::new(name, data);
    let replaced = old_members.iter().find(|it| it.name == *name && replacement != Replacement::Trial);
    if let Some(old) = replaced {
        start = start.in_place_of(&old.peer, &old.client, &recover.from);
    }
    print_summary(connection, &restored, data, 1, start)?;

    if recover.without_log {
        report!(
            "coracle: warning: the log was not read, so all writes after {} are lost, including changes to authentication",
            last_write_time(&restored.cluster)
        );
    }
    if replaced.is_some() {
        report!(
            "coracle: the data does not record the old member's other settings. Add any that the start command lacks, above all its peer secret and certificates"
        );
    }

    let others: Vec<_> =
        old_members.iter().map(|it| it.name.as_str()).filter(|other| other != name).collect();
    if !others.is_empty() {
        report!(
            "coracle: warning: writes acknowledged only by {} may be lost. The recovered data is from {name} and ends at revision {revision}, written at {}. Its last writes may never have been acknowledged",
            others.join(" and "),
            last_write_time(&restored.cluster)
        );
        warn_of_old_members(&others.join(" and "), replacement);
        if replacement != Replacement::Trial && !in_place {
            report!(
                "coracle: never start {} again: it counts towards a majority of the old cluster",
                quote(&recover.from.display().to_string())
            );
        }
    }

    print_warnings(&restored);
    Ok(())
}

fn warn_of_old_members(members: &str, replacement: Replacement) {
    if replacement == Replacement::Trial {
        report!(
            "coracle: this is a trial copy, which never stops the old cluster. Keep clients of the old cluster away from it"
        );
        return;
    }

    report!(
        "coracle: disable {members} before you start the new cluster: if they restart, they can form a majority and serve as a second cluster"
    );
    report!(
        "coracle: an old member stops permanently if it reaches the new cluster at an old member's peer address, with the same peer secret or CA, even if the old cluster is serving (--trial prevents that)"
    );
}

fn abort(done: &str, reason: &str) -> Failure {
    report!("coracle: nothing was {done}: {reason}");
    Failure::Exit(ERROR)
}

fn last_write_time(cluster: &RestoreReport) -> String {
    Instant::from_unix_ms(cluster.time.0).to_string()
}

fn print_summary(
    connection: &Connection,
    restored: &RestoreSummary,
    data: &Path,
    initial_members: usize,
    start: StartCommand,
) -> Result<(), Failure> {
    let RestoreReport { name, revision, term, index, epoch, ended, .. } = &restored.cluster;
    let data = data.display().to_string();
    let written = last_write_time(&restored.cluster);
    let advanced: serde_json::Map<_, _> =
        restored.advanced.iter().map(|(name, _, now)| (name.clone(), json!(now))).collect();

    let summary = json!({
        "name": name, "revision": revision.0, "term": term, "index": index, "written_at": written, "data": data, "epoch": epoch.0,
        "sessions_ended": ended.sessions, "keys_deleted": ended.keys, "counters_advanced": advanced, "start_command": start.0,
        "auth_enabled": restored.is_auth_enabled,
    });

    let mut fields = vec![
        ("data directory", data),
        ("initial members", initial_members.to_string()),
        ("revision", revision.to_string()),
        ("last log entry", format!("term {term}, index {index}")),
        ("last written", written),
        ("new epoch", format!("{epoch} or later: the Unix time at which the cluster first serves requests")),
        ("authentication", if restored.is_auth_enabled { "enabled" } else { "disabled" }.to_owned()),
        ("sessions ended", ended.sessions.to_string()),
        ("ephemeral keys deleted", ended.keys.to_string()),
    ];
    fields.extend(
        restored
            .advanced
            .iter()
            .map(|(name, before, now)| ("counter", format!("{name:?} from {before} to {now}"))),
    );
    fields.push(("start command", start.0));

    connection.output().item(&summary, &fields)
}

/// Prints the consequences of the restore that the operator has to act on.
fn print_warnings(restored: &RestoreSummary) {
    if let Some(warning) = &restored.warning {
        report!("coracle: {warning}");
    }
    if restored.is_auth_enabled {
        report!(
            "coracle: authentication is enabled, with the tokens and passwords in the restored data: repeat any later revocations. The peer secret is not restored: give all members the old one, or a new one from `coracle cert secret`"
        );
    }

    let ended = &restored.cluster.ended;
    if ended.keys > 0 {
        report!(
            "coracle: {} key(s) were deleted with their sessions or leases: their owners must write them again",
            ended.keys
        );
    }

    let ttls = ended.longest_ttl.iter();
    let ttls: Vec<_> = ttls
        .map(|(of, ttl)| format!("{} {}", family_word(*of), Span::from_millis_saturating(ttl.0)))
        .collect();
    if !ttls.is_empty() {
        report!(
            "coracle: everything that sessions held is released immediately. A holder finds out at its next renewal; one that cannot reach a node assumes that it still holds its claim until its TTL expires. Longest TTLs: {}",
            ttls.join(", ")
        );
    }

    if !restored.rolled_back.is_empty() {
        report!(
            "coracle: {} counter(s) have their values from the restored data, such as {:?}. If a counter issues IDs, advance it with --advance-counter before clients connect",
            restored.rolled_back.len(),
            &restored.rolled_back[..restored.rolled_back.len().min(5)]
        );
    }
}
