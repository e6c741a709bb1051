//! `import-etcd`: the keys and leases of etcd into the store.
//!
//! All is read first and compared with what is here, so that what would be refused is refused before the first write.

mod gateway;
mod plan;
mod source;
mod wire;
mod write;

use std::ffi::OsString;
use std::path::PathBuf;

use serde::Serialize;

use self::gateway::Gateway;
use self::plan::Plan;
use self::source::Source;
use crate::bytes_arg::{bytes, readable};
use crate::connection::Connection;
use crate::exit::{ERROR, Failure, REFUSED};
use crate::progress::size;

const EXAMPLES: &str = "Examples:
  coracle import-etcd http://etcd1:2379,http://etcd2:2379
  coracle import-etcd https://etcd1:2379 --etcd-cacert ca.pem --etcd-user root --prefix /service/
  coracle import-etcd snapshot.db

Keys keep their values and leases, leases their ids and times to live, which begin anew. The revision here is first \
raised above that of the source; keys get new revisions, and version 1. Nothing is deleted, and only what differs is \
written, so a run that was interrupted can simply be repeated. The keys are held in memory meanwhile.

History, users and the keys of the v2 API are not brought over. A node has the steps of a move at /docs/migration/import-from-etcd.";

/// Of the keys that something is wrong with, so many are named.
const NAMED: usize = 20;

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Import {
    /// URLs of etcd, with commas; a file of `etcdctl snapshot save`; the data directory of a stopped member, or its
    /// member/snap/db
    #[arg(value_name = "ENDPOINT|SNAPSHOT")]
    source: PathBuf,
    /// Only keys that begin with this, and their leases
    #[arg(long, default_value = "", hide_default_value = true, value_name = "PREFIX")]
    prefix: OsString,
    /// Replace keys that are here with another value or lease, in place of refusing all
    #[arg(long)]
    overwrite: bool,
    /// Leave out keys that with their value are too large for a request of 1.5 MiB, in place of refusing all
    #[arg(long)]
    skip_too_large: bool,
    /// Read and compare, but change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    access: source::Access,
}

#[derive(Debug, Default, Serialize)]
struct Summary {
    /// Of the source: the sum of the next four.
    keys: usize,
    written: usize,
    unchanged: usize,
    too_large: usize,
    lease_ended: usize,
    /// Under the prefix here, and not in the source.
    only_here: usize,
    leases: usize,
    /// Of the keys and values that were written.
    bytes: u64,
    source_revision: i64,
    revision: i64,
}

pub async fn run(connection: &Connection, args: Import) -> Result<(), Failure> {
    if connection.curl {
        return Err(Failure::Usage(
            "what is written depends on what is read; there is no curl command for it".into(),
        ));
    }
    let (source, prefix) = (Source::named(&args.source, &args.access, connection)?, bytes(&args.prefix));
    let here = Gateway::of_coracle(connection.client()?);
    let before = here.revision(prefix).await?;
    let contents = source.read(prefix).await?;
    if contents.has_users {
        say!("coracle: warning: the users and roles of the source are not imported: make them again here");
    }
    let (keys, source_revision) = (contents.keys.len(), contents.revision);
    let plan = Plan::make(contents, &here, prefix).await?;

    name("left out, its lease has ended at the source", &plan.lease_ended);
    name("too large for a request of 1.5 MiB", &plan.too_large);
    if !plan.too_large.is_empty() && !args.skip_too_large {
        say!("coracle: nothing was imported; --skip-too-large leaves these {} out", plan.too_large.len());
        return Err(Failure::Exit(ERROR));
    }
    if !plan.different.is_empty() && !args.overwrite {
        name("here with another value or lease", &plan.different);
        say!("coracle: nothing was imported; --overwrite replaces these {}", plan.different.len());
        return Err(Failure::Exit(REFUSED));
    }
    if before <= source_revision {
        here.leap(source_revision.saturating_add(1), args.dry_run).await?;
    }
    let written = if args.dry_run {
        say!("coracle: nothing was changed; without --dry-run it would be this");
        write::foreseen(&plan)
    } else {
        write::all(&here, &plan).await?
    };
    if let Some(now) = source.revision(prefix).await.filter(|now| *now > source_revision) {
        say!(
            "coracle: warning: etcd has been written to since it was read: read={source_revision} now={now}"
        );
    }
    let (too_large, lease_ended) = (plan.too_large.len(), plan.lease_ended.len());
    let summary = Summary {
        keys,
        written: written.keys,
        unchanged: keys - written.keys - too_large - lease_ended,
        too_large,
        lease_ended,
        only_here: plan.only_here,
        leases: plan.leased.len(),
        bytes: written.bytes,
        source_revision,
        revision: here.revision(prefix).await?,
    };
    connection.output().item(&summary, &summary.fields())
}

impl Summary {
    fn fields(&self) -> [(&'static str, String); 10] {
        [
            ("keys", self.keys.to_string()),
            ("written", self.written.to_string()),
            ("unchanged", self.unchanged.to_string()),
            ("too large", self.too_large.to_string()),
            ("lease ended", self.lease_ended.to_string()),
            ("only here", self.only_here.to_string()),
            ("leases", self.leases.to_string()),
            ("bytes", size(self.bytes)),
            ("source revision", self.source_revision.to_string()),
            ("revision", self.revision.to_string()),
        ]
    }
}

fn name(what: &str, keys: &[Vec<u8>]) {
    for key in keys.iter().take(NAMED) {
        say!("coracle: {what}: key={}", readable(key).chars().take(200).collect::<String>());
    }
    if keys.len() > NAMED {
        say!("coracle: {what}: {} more", keys.len() - NAMED);
    }
}
