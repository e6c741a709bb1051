//! The `snapshot restore` and `recover` commands, which bootstrap a new cluster from a backup or from one member's
//! data directory.

use std::path::{Path, PathBuf};

use clap::builder::{PathBufValueParser, TypedValueParser};
use coracle_client::api::{Instant, Span};
use coracle_client::quote;
use coracle_server::backup::family_word;
use coracle_server::{Beginning, Config, Refounded, Replacement, Restored, config};
use serde_json::json;

use crate::connection::Connection;
use crate::exit::{ERROR, Failure};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "This creates the data directory of a new cluster, without contacting any node. As with `serve`, settings come \
from flags, environment variables and the configuration file. The old cluster's sessions, locks and receipts \
end, and messages that were in flight are requeued.

Disable the old members first: if a majority of them restarts, it can serve as a second cluster. An old member \
stops permanently when it connects to the new cluster, unless the old cluster is still serving (see --replace).

Examples:
  coracle snapshot restore today.snap --data /var/lib/coracle      one node; others can then --join it
  coracle snapshot restore today.snap --data /var/lib/coracle --name n1 --epoch 1798200000 \\
      --initial-cluster n1=10.0.0.1:7071,n2=10.0.0.2:7071,n3=10.0.0.3:7071      on each node, with its name"
)]
pub struct Restore {
    /// Backup file from `snapshot save`
    #[arg(value_parser = PathBufValueParser::new().try_map(config::path))]
    file: PathBuf,
    /// Data directory to create for the node; it must be empty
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
    /// Stop old members that connect to the new cluster, even if their cluster is still serving
    #[arg(long, conflicts_with = "trial")]
    replace: bool,
    #[command(flatten)]
    begin: Begin,
}

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Use this when a majority of the members is permanently lost, or their data directories are inconsistent with \
each other. Choose the member whose last log entry has the highest term, and then the highest index; the command \
prints both. The --from directory is not modified. Writes that only other members acknowledged are lost. The \
new cluster has one member; start the others with empty directories and --join.

Disable the lost members first: if they restart, they can form a majority and serve as a second cluster. Run the \
new cluster at the old member's peer address. Old members that connect to it there stop permanently, even if \
their cluster is serving. To examine a copy of a live cluster's data, pass --trial.

Example:
  coracle recover --from /var/lib/coracle --data /var/lib/coracle-new
  coracle serve --data /var/lib/coracle-new --listen 10.0.0.1:7070 --peer-listen 10.0.0.1:7071"
)]
pub struct Recover {
    /// Data directory of a member that is not running
    #[arg(long, value_name = "DIR", value_parser = PathBufValueParser::new().try_map(config::path))]
    from: PathBuf,
    /// Data directory to create for the new single-node cluster; it must be empty
    #[arg(long, value_name = "DIR", value_parser = PathBufValueParser::new().try_map(config::path))]
    data: PathBuf,
    #[command(flatten)]
    begin: Begin,
}

#[derive(Debug, clap::Args)]
struct Begin {
    /// Time of the restore, as `date +%s` prints it; must be the same on all initial members [default: now]
    #[arg(long, value_name = "SECONDS")]
    epoch: Option<u64>,
    /// Counter to advance, and by how much; use more than the old cluster can have issued since. Can be repeated
    #[arg(long, value_name = "NAME=COUNT", value_parser = advance)]
    advance_counter: Vec<(String, i64)>,
    /// Make a copy that never stops a member of the old cluster
    #[arg(long)]
    trial: bool,
}

impl Begin {
    fn beginning(self, is_declared: bool) -> Beginning {
        let replacement = match (self.trial, is_declared) {
            (true, _) => Replacement::Trial,
            (false, true) => Replacement::Declared,
            (false, false) => Replacement::UnlessServing,
        };
        Beginning { epoch: self.epoch, advance: self.advance_counter, replacement }
    }
}

fn advance(text: &str) -> Result<(String, i64), &'static str> {
    let parsed =
        text.rsplit_once('=').and_then(|(name, count)| Some((name.to_owned(), count.trim().parse().ok()?)));
    parsed
        .filter(|(name, count)| !name.is_empty() && *count > 0)
        .ok_or("expected a counter name and a positive whole number, such as order-ids=1000000")
}

pub async fn restore(connection: &Connection, restore: Restore) -> Result<(), Failure> {
    let Restore { file, data, name, initial_cluster, cluster_token, config, alone, replace, begin } = restore;
    if file == Path::new("-") {
        return Err(Failure::Usage(
            "cannot restore from standard input, because the snapshot is read twice: specify a file".into(),
        ));
    }
    let flags = [
        ("data", data),
        ("name", name),
        ("initial_cluster", initial_cluster),
        ("cluster_token", cluster_token),
    ];
    let flags = flags.into_iter().filter_map(|(setting, value)| Some((setting.to_owned(), value?)));
    let config = Config::load(flags, std::env::vars_os(), config.as_deref());
    let config = config.map_err(|error| Failure::Usage(error.to_string()))?;
    if !alone && !config.join.is_empty() && config.initial_cluster.0.len() < 2 {
        let reason = "the settings include `join`, but each restored node would form a separate cluster: restore only one node, with --alone, and start the others with empty directories";
        return Err(nothing("restored", reason));
    }
    let beginning = begin.beginning(replace);
    let replacement = beginning.replacement;
    let made = coracle_server::restore(&file, &config, beginning).await;
    let made = made.map_err(|reason| nothing("restored", &reason))?;
    let others: Vec<_> =
        config.initial_cluster.0.iter().map(|it| &*it.name).filter(|it| *it != config.name).collect();
    report(connection, &made, &config.data, others.len() + 1)?;
    say!("coracle: the restored data does not include writes after {}", written(&made.cluster));
    if !others.is_empty() {
        say!(
            "coracle: restore the same file with the same --epoch for {} before you start any of them",
            others.join(" and ")
        );
    }
    if made.cluster.former.len() > 1 {
        warn_of_old_members("the old members", replacement);
    }
    warn(&made);
    Ok(())
}

pub async fn recover(connection: &Connection, recover: Recover) -> Result<(), Failure> {
    let beginning = recover.begin.beginning(true);
    let replacement = beginning.replacement;
    let made = coracle_server::recover(&recover.from, &recover.data, beginning).await;
    let made = made.map_err(|reason| nothing("recovered", &reason))?;
    report(connection, &made, &recover.data, 1)?;
    let Refounded { name, former, revision, .. } = &made.cluster;
    let others: Vec<_> = former.iter().filter(|other| *other != name).map(String::as_str).collect();
    if !others.is_empty() {
        say!(
            "coracle: warning: writes acknowledged only by {} may be lost. The recovered data is from {name} and ends at revision {revision}, written at {}. Its last writes may never have been acknowledged",
            others.join(" and "),
            written(&made.cluster)
        );
        warn_of_old_members(&others.join(" and "), replacement);
        if replacement != Replacement::Trial {
            say!(
                "coracle: never start {} again: it counts towards a majority of the old cluster",
                quote(&recover.from.display().to_string())
            );
        }
    }
    warn(&made);
    Ok(())
}

fn warn_of_old_members(members: &str, replacement: Replacement) {
    let exception = match replacement {
        Replacement::Trial => {
            say!(
                "coracle: this is a trial copy, which never stops the old cluster. Keep clients of the old cluster away from it"
            );
            return;
        }
        Replacement::UnlessServing => {
            ", unless the old cluster is serving at that moment (--replace stops it even then)"
        }
        Replacement::Declared => ", even if the old cluster is serving (--trial prevents that)",
    };
    say!(
        "coracle: disable {members} before you start the new cluster: if they restart, they can form a majority and serve as a second cluster"
    );
    say!(
        "coracle: an old member stops permanently if it reaches the new cluster at an old member's peer address, with the same peer secret or CA{exception}"
    );
}

fn nothing(done: &str, reason: &str) -> Failure {
    say!("coracle: nothing was {done}: {reason}");
    Failure::Exit(ERROR)
}

fn written(cluster: &Refounded) -> String {
    Instant::from_unix_ms(cluster.time.0).to_string()
}

fn report(connection: &Connection, made: &Restored, data: &Path, founders: usize) -> Result<(), Failure> {
    let Refounded { name, revision, term, index, epoch, ended, .. } = &made.cluster;
    let (data, written) = (data.display().to_string(), written(&made.cluster));
    let advanced: serde_json::Map<_, _> =
        made.advanced.iter().map(|(name, _, now)| (name.clone(), json!(now))).collect();
    let shown = json!({
        "name": name, "revision": revision.0, "term": term, "index": index, "written_at": written, "data": data, "epoch": epoch.0,
        "sessions_ended": ended.sessions, "keys_deleted": ended.keys, "counters_advanced": advanced,
    });
    let start = format!("coracle serve --name {} --data {}", quote(name), quote(&data));
    let what =
        if founders == 1 { "a cluster of one in".into() } else { format!("one of {founders} founders in") };
    let mut fields = vec![
        (&*what, data),
        ("revision", revision.to_string()),
        ("last log entry", format!("term {term}, index {index}")),
        ("last written", written),
        ("new epoch", format!("{epoch} or later: the second in which it first serves")),
        ("sessions ended", ended.sessions.to_string()),
        ("keys gone with them", ended.keys.to_string()),
    ];
    fields.extend(
        made.advanced
            .iter()
            .map(|(name, before, now)| ("counter", format!("{name:?} from {before} to {now}"))),
    );
    fields.push(("start it with", if founders == 1 { start } else { format!("{start} and its addresses") }));
    connection.output().item(&shown, &fields)
}

/// Prints the consequences of the restore that the operator has to act on.
fn warn(made: &Restored) {
    if let Some(warning) = &made.warning {
        say!("coracle: {warning}");
    }
    if made.is_closed {
        say!(
            "coracle: authentication is enabled, with the tokens and passwords in the restored data: repeat any later revocations. The peer secret is not restored: give all members the old one, or a new one from `coracle cert secret`"
        );
    }
    let ended = &made.cluster.ended;
    if ended.keys > 0 {
        say!(
            "coracle: {} key(s) were deleted with their sessions or leases: their owners must write them again",
            ended.keys
        );
    }
    let ttls = ended.longest_ttl.iter();
    let ttls: Vec<_> = ttls
        .map(|(of, ttl)| format!("{} {}", family_word(*of), Span::from_millis_saturating(ttl.0)))
        .collect();
    if !ttls.is_empty() {
        say!(
            "coracle: everything that sessions held is released immediately. A holder finds out at its next renewal; one that cannot reach a node assumes that it still holds its claim until its TTL expires. Longest TTLs: {}",
            ttls.join(", ")
        );
    }
    if !made.set_back.is_empty() {
        say!(
            "coracle: {} counter(s) have their values from the restored data, such as {:?}. If a counter issues IDs, advance it with --advance-counter before clients connect",
            made.set_back.len(),
            &made.set_back[..made.set_back.len().min(5)]
        );
    }
}
