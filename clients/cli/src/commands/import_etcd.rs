//! The `import-etcd` command, which imports keys, leases, users and roles from a running etcd or an etcd snapshot.
//!
//! The whole source is read and compared with the destination first, so that conflicts and oversized keys fail the
//! import before its first write.

mod access;
mod gateway;
mod left_behind;
mod plan;
mod source;
mod v2;
mod wire;
mod write;

use std::ffi::OsString;
use std::path::PathBuf;

use serde::Serialize;

use self::gateway::GatewayClient;
use self::left_behind::LeftBehind;
use self::plan::ImportPlan;
use self::source::ImportSource;
use crate::support::bytes_arg::{bytes, readable, warn_no_keys};
use crate::support::connection::Connection;
use crate::support::exit::{CONDITION_FAILED, ERROR, Failure};
use crate::support::progress::human_bytes;

const EXAMPLES: &str = "Examples:
  coracle import-etcd http://etcd1:2379,http://etcd2:2379
  coracle import-etcd https://etcd1:2379 --etcd-cacert ca.pem --etcd-user root --prefix /service/
  coracle import-etcd snapshot.db

Keys keep their values and leases. Leases keep their IDs and TTLs, and each TTL restarts. Coracle's revision is \
first raised above the source's; keys get new revisions and version 1. Nothing is deleted, and only keys that \
differ are written, so it is safe to repeat an interrupted import. All keys are held in memory during the import.

The summary says whether the import is complete, and names what it left behind. History and passwords are never \
imported. For the full migration procedure, see \
/docs/migration/import-from-etcd on any node.";

/// The maximum number of keys that are listed for each kind of problem.
const MAX_LISTED_KEYS: usize = 20;

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
#[allow(clippy::struct_excessive_bools, reason = "they are flags")]
pub struct ImportEtcdArgs {
    /// Source to import: etcd URLs separated by commas, a file from `etcdctl snapshot save`, or a stopped member's
    /// data directory or its member/snap/db file
    #[arg(value_name = "ENDPOINT|SNAPSHOT")]
    source: PathBuf,
    /// Prefix of the keys to import; only their leases are imported with them
    #[arg(long, default_value = "", hide_default_value = true, value_name = "PREFIX")]
    prefix: OsString,
    /// Overwrite existing keys that have a different value or lease, instead of aborting the import
    #[arg(long)]
    overwrite: bool,
    /// Skip keys that, with their value, do not fit into a 1.5 MiB request, instead of aborting the import
    #[arg(long)]
    skip_too_large: bool,
    /// Also import users and roles, without passwords; existing ones gain the source's roles and permissions
    #[arg(long)]
    users: bool,
    /// Also import the keys of the v2 API, from a running etcd
    #[arg(long)]
    v2: bool,
    /// Read and compare, but change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    access: source::EtcdConnectionArgs,
}

#[derive(Debug, Default, Serialize)]
struct EtcdImportSummary {
    /// The number of keys in the source, which is the sum of the next four fields.
    keys: usize,
    written: usize,
    unchanged: usize,
    too_large: usize,
    lease_ended: usize,
    /// Keys under the prefix that exist only in the destination.
    only_here: usize,
    leases: usize,
    /// The total size of the keys and values that were written.
    bytes: u64,
    source_revision: i64,
    revision: i64,
    /// The numbers of imported users, roles, and v2 keys and directories.
    users: usize,
    roles: usize,
    v2_keys: usize,
    /// Whether nothing is left behind. `None` if that is unknown.
    complete: Option<bool>,
    left_behind: LeftBehind,
}

pub async fn run(connection: &Connection, args: ImportEtcdArgs) -> Result<(), Failure> {
    if connection.curl {
        return Err(Failure::Usage(
            "there is no curl command for this: its writes depend on what it reads".into(),
        ));
    }

    let source = ImportSource::from_args(&args.source, &args.access, connection)?;
    let prefix = bytes(&args.prefix);
    let here = GatewayClient::for_coracle(connection.client()?);
    let before = here.revision(prefix).await?;
    let mut contents = source.read(prefix).await?;
    if contents.keys.is_empty() {
        warn_no_keys(prefix);
    }

    let mut left_behind = LeftBehind::default();
    let access =
        access::read(&source, std::mem::take(&mut contents.access), args.users, &mut left_behind).await?;
    let v2 = v2::read(&source, prefix, args.v2, &mut left_behind).await?;
    let v2 = v2::V2Plan::build(v2, &here).await?;

    let keys = contents.keys.len();
    let source_revision = contents.revision;
    let plan = ImportPlan::build(contents, &here, prefix).await?;
    check_plan(&plan, &v2, &args)?;

    if before <= source_revision {
        here.bump_revision(source_revision.saturating_add(1), args.dry_run).await?;
    }
    let written = if args.dry_run {
        report!("coracle: dry run, nothing was changed; the summary shows what the import would do");
        write::planned_totals(&plan)
    } else {
        write::write_plan(&here, &plan).await?
    };
    let (v2_keys, (users, roles)) = if args.dry_run {
        (v2.total, (access.users.len(), access.roles.len()))
    } else {
        (v2.write(&here, &mut left_behind).await?, access::write(&here, &access, &mut left_behind).await?)
    };

    if let Some(now) = source.revision(prefix).await.filter(|now| *now > source_revision) {
        let reason = format!("etcd has been written to since it was read: read={source_revision} now={now}");
        left_behind.add_unnamed("later writes", reason);
    }
    left_behind.add("keys", "they are too large", plan.too_large.iter().map(|key| readable(key)));
    left_behind.report();

    let too_large = plan.too_large.len();
    let lease_ended = plan.lease_ended.len();
    let summary = EtcdImportSummary {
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
        users,
        roles,
        v2_keys,
        complete: left_behind.is_complete(),
        left_behind,
    };
    connection.output().item(&summary, &summary.fields())
}

/// Reports the keys that cannot be imported as they are. Fails unless `args` allow skipping or overwriting
/// them, except that keys with an expired lease are always skipped.
fn check_plan(plan: &ImportPlan, v2: &v2::V2Plan, args: &ImportEtcdArgs) -> Result<(), Failure> {
    report_keys("skipped, because its lease has expired in the source", &plan.lease_ended);
    report_keys("too large for a request of 1.5 MiB", &plan.too_large);
    if !plan.too_large.is_empty() && !args.skip_too_large {
        report!(
            "coracle: nothing was imported; use --skip-too-large to skip the {} oversized key(s)",
            plan.too_large.len()
        );
        return Err(Failure::Exit(ERROR));
    }

    let conflicts = plan.conflicts.len() + v2.conflicts.len();
    if conflicts > 0 && !args.overwrite {
        report_keys("already exists with a different value or lease", &plan.conflicts);
        report_keys("already exists in the v2 API with a different value", &v2.conflicts);
        report!(
            "coracle: nothing was imported; use --overwrite to replace the {conflicts} conflicting key(s)"
        );
        return Err(Failure::Exit(CONDITION_FAILED));
    }
    Ok(())
}

impl EtcdImportSummary {
    fn fields(&self) -> [(&'static str, String); 14] {
        [
            ("keys", self.keys.to_string()),
            ("written", self.written.to_string()),
            ("unchanged", self.unchanged.to_string()),
            ("too large", self.too_large.to_string()),
            ("lease ended", self.lease_ended.to_string()),
            ("only in target", self.only_here.to_string()),
            ("leases", self.leases.to_string()),
            ("bytes", human_bytes(self.bytes)),
            ("source revision", self.source_revision.to_string()),
            ("revision", self.revision.to_string()),
            ("users", self.users.to_string()),
            ("roles", self.roles.to_string()),
            ("v2 keys", self.v2_keys.to_string()),
            (
                "complete",
                self.complete
                    .map_or("unknown: see the notes", |it| if it { "yes" } else { "no: see the warnings" })
                    .to_owned(),
            ),
        ]
    }
}

fn report_keys(what: &str, keys: &[Vec<u8>]) {
    for key in keys.iter().take(MAX_LISTED_KEYS) {
        report!("coracle: {what}: key={}", readable(key).chars().take(200).collect::<String>());
    }
    if keys.len() > MAX_LISTED_KEYS {
        report!("coracle: {what}: {} more", keys.len() - MAX_LISTED_KEYS);
    }
}
