//! Reads the source of an import, which is either a running etcd or an etcd database file.

use std::collections::BTreeSet;
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::time::Duration;

use coracle_client::api::Span;
use coracle_client::{Coracle, TlsOptions};
use coracle_etcd_file::{AccessControl, Lease, SnapshotContents, wal};
use futures::{StreamExt, TryStreamExt};

use super::gateway::{GatewayClient, of_etcd};
use crate::support::bytes_arg::{bytes, readable};
use crate::support::connection::{Connection, TIMEOUT};
use crate::support::exit::{Failure, exit_code};
use crate::support::progress::{ItemProgress, human_bytes};
use crate::support::{credentials, password};

/// The number of concurrent lease lookups.
const LEASE_CONCURRENCY: usize = 16;

// The environment variables are the same as etcdctl's.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "A running etcd")]
#[allow(clippy::doc_markdown, reason = "the doc comments are help text")]
pub struct EtcdConnectionArgs {
    /// CA certificate for verifying etcd, in PEM format [default: system CAs]
    #[arg(long = "etcd-cacert", env = "ETCDCTL_CACERT", value_name = "FILE")]
    authority: Option<PathBuf>,
    /// Client certificate for etcd, in PEM format
    #[arg(long = "etcd-cert", env = "ETCDCTL_CERT", value_name = "FILE")]
    certificate: Option<PathBuf>,
    /// Private key of --etcd-cert, in PEM format
    #[arg(long = "etcd-key", env = "ETCDCTL_KEY", value_name = "FILE")]
    private_key: Option<PathBuf>,
    /// User that may read the keys in etcd; prompts for its password [env: ETCDCTL_USER]
    #[arg(long = "etcd-user", value_name = "NAME")]
    user: Option<String>,
    /// File that contains the password of --etcd-user; - reads standard input
    /// [env: the password itself in ETCDCTL_PASSWORD]
    #[arg(long = "etcd-password-file", value_name = "FILE")]
    password_file: Option<PathBuf>,
}

pub enum ImportSource {
    Running(GatewayClient),
    /// A snapshot, a database or a data directory.
    File(PathBuf),
}

impl ImportSource {
    pub fn from_args(
        name: &Path,
        access: &EtcdConnectionArgs,
        connection: &Connection,
    ) -> Result<Self, Failure> {
        let has_port =
            |text: &str| text.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        let Some(urls) =
            name.to_str().filter(|text| text.contains("://") || (has_port(text) && !name.exists()))
        else {
            if name.join("IDENTITY").exists() {
                return Err(Failure::Other(format!(
                    "this is a data directory of Coracle, not of etcd: `coracle recover --from DIR` creates a cluster from it path={}",
                    name.display()
                )));
            }
            return Ok(Self::File(name.to_owned()));
        };

        let tls = TlsOptions {
            ca_file: access.authority.clone(),
            cert_file: access.certificate.clone(),
            key_file: access.private_key.clone(),
        };
        // As in etcdctl, certificates imply TLS.
        let scheme = if tls.ca_file.is_some() || tls.cert_file.is_some() { "https" } else { "http" };
        let whole = |url: &str| {
            if url.contains("://") { url.to_owned() } else { format!("{scheme}://{}", url.trim()) }
        };

        // A large page is slow, so an attempt gets half of the timeout. The other half is left for another member.
        let timeout: Duration = connection.timeout.map_or(TIMEOUT, Span::as_duration);
        let client = Coracle::builder()
            .endpoints(urls.split(',').filter(|url| !url.is_empty()).map(whole))
            .tls(tls)
            .attempt_timeout(timeout / 2)
            .deadline(timeout)
            .fail_fast(connection.timeout.is_none())
            .build()
            .map_err(|error| Failure::Coded(exit_code(&error), format!("etcd: {}", of_etcd(&error))))?;
        Ok(Self::Running(GatewayClient::for_etcd(client, access.user()?)))
    }

    /// Reads the keys under `prefix` in order, with their leases. An empty prefix also includes leases without keys.
    pub async fn read(&self, prefix: &[u8]) -> Result<SnapshotContents, Failure> {
        let mut contents = match self {
            Self::Running(gateway) => read_from_server(gateway, prefix).await?,
            Self::File(name) => {
                let log = name.is_dir().then(|| name.join("member/wal"));
                let path = &if log.is_some() { name.join("member/snap/db") } else { name.clone() };
                let failed =
                    |why| Failure::Other(format!("{why} file={}", readable(bytes(path.as_os_str()))));
                tokio::task::block_in_place(|| read_from_file(path, log.as_deref(), prefix))
                    .map_err(failed)?
            }
        };
        if !prefix.is_empty() {
            let used: BTreeSet<i64> = contents.keys.iter().map(|entry| entry.lease).collect();
            contents.leases.retain(|lease| used.contains(&lease.id));
        }
        Ok(contents)
    }

    /// Returns the source's current revision, if it is a running etcd that responds.
    pub async fn revision(&self, prefix: &[u8]) -> Option<i64> {
        match self {
            Self::Running(gateway) => gateway.revision(prefix).await.ok(),
            Self::File(_) => None,
        }
    }
}

impl EtcdConnectionArgs {
    /// Returns the user name and password. The password is never an argument, where other local users could see it.
    fn user(&self) -> Result<Option<(String, String)>, Failure> {
        const INSTEAD: &str = "--etcd-password-file or ETCDCTL_PASSWORD";
        let flag = self.user.clone().filter(|user| !user.is_empty());
        let is_flag = flag.is_some();
        let Some(user) = flag.or(credentials::env_text("ETCDCTL_USER")?) else { return Ok(None) };
        let password =
            match (&self.password_file, credentials::env_text("ETCDCTL_PASSWORD")?, user.split_once(':')) {
                (Some(file), ..) => password::read(file)?.0,
                (None, Some(password), _) => password,
                (None, None, None) => password::prompt(&format!("etcd password for {user}"), INSTEAD)?.0,
                (None, None, Some(_)) if is_flag => {
                    return Err(Failure::Usage(format!(
                        "--etcd-user takes only a name: enter the password at the prompt, or use {INSTEAD}"
                    )));
                }
                (None, None, Some((name, password))) => return Ok(Some((name.into(), password.into()))),
            };
        Ok(Some((user, password)))
    }
}

fn read_from_file(path: &Path, log: Option<&Path>, prefix: &[u8]) -> Result<SnapshotContents, String> {
    let unreadable = |error| format!("cannot read the snapshot: {error}");
    let found = path.metadata().map_err(unreadable)?;
    if !found.is_file() {
        return Err("the snapshot must be a regular file, because it is not read sequentially: save it to a file first".into());
    }

    let mut file = File::open(path).map_err(unreadable)?;
    // etcd holds this lock for as long as it may modify the file.
    if matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)) {
        return Err("a running etcd is using this file: specify its URL instead, or stop it".into());
    }

    report!("reading {}", human_bytes(found.len()));
    let contents = coracle_etcd_file::read(&mut file, prefix).map_err(|error| error.to_string())?;

    let is_snapshot = coracle_etcd_file::read::is_snapshot(found.len());
    if let Some(log) = log.filter(|_| !is_snapshot) {
        check_log_is_applied(log, &mut file).map_err(|reason| {
            format!("{reason}. Start etcd, and import from its URL or from `etcdctl snapshot save`. To import the database as it is, specify its file instead of the directory")
        })?;
    }
    if !is_snapshot {
        report!(
            "coracle: warning: this is a member's database, not a snapshot. Unless etcd was stopped cleanly, its last writes may be only in its write-ahead log, which is not imported: start etcd, and import from its URL or from `etcdctl snapshot save`"
        );
    }
    Ok(contents)
}

/// Fails unless a member's database has every write of its write-ahead log.
fn check_log_is_applied(log: &Path, database: &mut File) -> Result<(), String> {
    let unreadable = |error| {
        format!("cannot read the write-ahead log in member/wal, which may have newer writes: {error}")
    };
    let files: Vec<PathBuf> =
        log.read_dir().and_then(|all| all.map(|entry| Ok(entry?.path())).collect()).map_err(unreadable)?;
    let with_extension = |wanted: &'static str| {
        files.iter().filter(move |path| path.extension().is_some_and(|it| it == wanted))
    };

    let (applied, counts_all) =
        coracle_etcd_file::read::applied_index(database).map_err(|error| error.to_string())?;
    // A clean stop commits the database and removes the log's spare file. Later requests have then changed nothing, but
    // a put still reveals an outdated copy of the database.
    let only_puts = !counts_all && with_extension("tmp").next().is_none();

    let mut logged = None;
    for path in with_extension("wal") {
        logged =
            logged.max(Some(wal::last_write_index(&std::fs::read(path).map_err(unreadable)?, only_puts)));
    }
    let logged = logged.ok_or_else(|| unreadable(std::io::ErrorKind::NotFound.into()))?;

    if applied < logged {
        return Err(format!(
            "the database may lack writes: it ends at entry {applied}, and the write-ahead log at entry {logged}"
        ));
    }
    Ok(())
}

async fn read_from_server(gateway: &GatewayClient, prefix: &[u8]) -> Result<SnapshotContents, Failure> {
    let mut pages = gateway.pages(prefix);
    let mut keys = Vec::new();
    let mut progress = None;
    while let Some(page) = pages.next().await? {
        let progress =
            progress.get_or_insert_with(|| ItemProgress::new("reading", pages.count.unsigned_abs()));
        for entry in page {
            progress.step((entry.key.len() + entry.value.len()) as u64);
            keys.push(entry);
        }
    }
    progress.into_iter().for_each(ItemProgress::finish);

    let mut ids: BTreeSet<i64> = keys.iter().map(|entry| entry.lease).filter(|id| *id != 0).collect();
    if prefix.is_empty() {
        ids.extend(gateway.leases().await?);
    }
    let lease = |id| async move { Ok::<_, Failure>(gateway.ttl(id).await?.map(|ttl| Lease { id, ttl })) };
    let lookups = futures::stream::iter(ids).map(lease).buffered(LEASE_CONCURRENCY);
    let leases = lookups.try_filter_map(futures::future::ok).try_collect().await?;

    Ok(SnapshotContents {
        revision: pages.revision,
        keys,
        deleted: Vec::new(),
        leases,
        access: AccessControl::default(),
    })
}
