//! `snapshot restore` and `recover`: a cluster again, from a snapshot or from what one member has on its disk.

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
    after_help = "It makes the data directory of a new cluster, and asks no node. Settings come from flags, variables and a file, as
those of `serve` do. Sessions, locks and receipts of the old cluster end, and messages in flight come back.

Disable the old members first: if a majority of them comes back, it can serve as a second cluster. An old member stops
for good when it dials the new cluster, unless the old cluster is serving at that moment (see --replace).

Examples:
  coracle snapshot restore today.snap --data /var/lib/coracle      a cluster of one; others can --join it
  coracle snapshot restore today.snap --data /var/lib/coracle --name n1 --epoch 1798200000 \\
      --initial-cluster n1=10.0.0.1:7071,n2=10.0.0.2:7071,n3=10.0.0.3:7071      on each of three, with its name"
)]
pub struct Restore {
    /// What `snapshot save` has written
    #[arg(value_parser = PathBufValueParser::new().try_map(config::path))]
    file: PathBuf,
    /// An empty directory for the node
    #[arg(long, value_name = "DIR")]
    data: Option<String>,
    /// Of the node
    #[arg(long)]
    name: Option<String>,
    /// All founders, if there are several
    #[arg(long, value_name = "NAME=HOST:PORT,…")]
    initial_cluster: Option<String>,
    /// As `serve` will be given it
    #[arg(long, value_name = "TEXT")]
    cluster_token: Option<String>,
    #[arg(long, value_name = "FILE", help = "The node's settings as TOML [env: CORACLE_CONFIG=]")]
    config: Option<PathBuf>,
    /// Although the settings have `join`: this is the one node that is restored, and the others start empty
    #[arg(long, conflicts_with = "initial_cluster")]
    alone: bool,
    /// Also stop old members whose cluster is still serving, when they dial the new cluster
    #[arg(long, conflicts_with = "trial")]
    replace: bool,
    #[command(flatten)]
    begin: Begin,
}

#[derive(Debug, clap::Args)]
#[command(
    after_help = "When most members are lost for good, or data directories do not fit together any more. Take the member that
has the last log entry of the highest term, and then the highest index, as the command says. The data in DIR stay
as they are, and what only other members had acknowledged is not in the new cluster. Its other members begin with
empty directories and --join.

Disable the lost members first: they can be a majority by themselves, and serve as a second cluster if they come back.
Run the new cluster at the old member's peer address. Old members that dial it there stop for good, even if their
cluster is serving. To examine a copy of a live cluster's data, pass --trial.

Example:
  coracle recover --from /var/lib/coracle --data /var/lib/coracle-new
  coracle serve --data /var/lib/coracle-new --listen 10.0.0.1:7070 --peer-listen 10.0.0.1:7071"
)]
pub struct Recover {
    /// Data directory of a member that is not running
    #[arg(long, value_name = "DIR", value_parser = PathBufValueParser::new().try_map(config::path))]
    from: PathBuf,
    /// An empty directory for the new cluster of one
    #[arg(long, value_name = "DIR", value_parser = PathBufValueParser::new().try_map(config::path))]
    data: PathBuf,
    #[command(flatten)]
    begin: Begin,
}

#[derive(Debug, clap::Args)]
struct Begin {
    /// The time of the restore, as `date +%s` prints it; the same on all initial members [default: now]
    #[arg(long, value_name = "SECONDS")]
    epoch: Option<u64>,
    /// Skip so many ids of a counter, more than the old cluster can have given out since; may be repeated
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
        .ok_or("a counter and a whole number above 0, such as order-ids=1000000")
}

pub async fn restore(connection: &Connection, restore: Restore) -> Result<(), Failure> {
    let Restore { file, data, name, initial_cluster, cluster_token, config, alone, replace, begin } = restore;
    if file == Path::new("-") {
        return Err(Failure::Usage("a restore reads the snapshot twice: give it as a file".into()));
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
        let reason = "the settings have `join`, but each restored node would be a cluster of its own: restore one node only, with --alone, and start the others with empty directories";
        return Err(nothing("restored", reason));
    }
    let beginning = begin.beginning(replace);
    let replacement = beginning.replacement;
    let made = coracle_server::restore(&file, &config, beginning).await;
    let made = made.map_err(|reason| nothing("restored", &reason))?;
    let others: Vec<_> =
        config.initial_cluster.0.iter().map(|it| &*it.name).filter(|it| *it != config.name).collect();
    report(connection, &made, &config.data, others.len() + 1)?;
    say!("coracle: what was written after {} is not in it", written(&made.cluster));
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
            "coracle: missing may be what {} acknowledged without {name}, which has come to revision {revision} of {}. Its last writes may never have been acknowledged",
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
        "coracle: disable {members} before you start the new cluster: members that come back can be a majority by themselves, and serve as a second cluster"
    );
    say!(
        "coracle: an old member stops for good if it reaches the new cluster at an old member's peer address, with the same peer secret or CA{exception}"
    );
}

fn nothing(done: &str, reason: &str) -> Failure {
    say!("coracle: nothing {done}: {reason}");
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

/// What only the operator can decide.
fn warn(made: &Restored) {
    if let Some(warning) = &made.warning {
        say!("coracle: {warning}");
    }
    if made.is_closed {
        say!(
            "coracle: the cluster is closed, with the tokens and passwords of then: revoke again what was revoked since. The secret of its peers is not restored: give all members the old one, or one from `coracle cert secret`"
        );
    }
    let ended = &made.cluster.ended;
    if ended.keys > 0 {
        say!(
            "coracle: {} key(s) have gone with their sessions or leases: their owners must write them again",
            ended.keys
        );
    }
    let ttls = ended.longest_ttl.iter();
    let ttls: Vec<_> = ttls
        .map(|(of, ttl)| format!("{} {}", family_word(*of), Span::from_millis_saturating(ttl.0)))
        .collect();
    if !ttls.is_empty() {
        say!(
            "coracle: all that sessions held is free at once. A holder learns that at its next renewal; one that reaches no node believes in it until its ttl has run out. The longest ttls: {}",
            ttls.join(", ")
        );
    }
    if !made.set_back.is_empty() {
        say!(
            "coracle: {} counter(s) are as they were then, such as {:?}. If one gives out ids, advance it before clients come: --advance-counter",
            made.set_back.len(),
            &made.set_back[..made.set_back.len().min(5)]
        );
    }
}
