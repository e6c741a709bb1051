//! Where an import comes from: a running etcd, or a file of it.

use std::collections::BTreeSet;
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::time::Duration;

use coracle_client::api::Span;
use coracle_client::{Coracle, TlsOptions};
use coracle_etcd_file::{Contents, Lease};
use futures::{StreamExt, TryStreamExt};

use super::gateway::{Gateway, of_etcd};
use crate::bytes_arg::{bytes, readable};
use crate::connection::{Connection, TIMEOUT};
use crate::exit::{Failure, code_of};
use crate::progress::{Progress, size};
use crate::{password, proof};

/// Leases asked for at once.
const AT_ONCE: usize = 16;

// The variables are those of etcdctl.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "A running etcd")]
#[allow(clippy::doc_markdown, reason = "it is the help")]
pub struct Access {
    /// Authority that signs its certificates, PEM [default: those of the system]
    #[arg(long = "etcd-cacert", env = "ETCDCTL_CACERT", value_name = "FILE")]
    authority: Option<PathBuf>,
    /// Our certificate for it, PEM
    #[arg(long = "etcd-cert", env = "ETCDCTL_CERT", value_name = "FILE")]
    certificate: Option<PathBuf>,
    /// The private key of that certificate, PEM
    #[arg(long = "etcd-key", env = "ETCDCTL_KEY", value_name = "FILE")]
    private_key: Option<PathBuf>,
    /// A user who may read the keys, whose password is asked for [env: ETCDCTL_USER]
    #[arg(long = "etcd-user", value_name = "NAME")]
    user: Option<String>,
    /// File with that password; - is standard input [env: the password itself in ETCDCTL_PASSWORD]
    #[arg(long = "etcd-password-file", value_name = "FILE")]
    password_file: Option<PathBuf>,
}

pub enum Source {
    Running(Gateway),
    File(PathBuf),
}

impl Source {
    pub fn named(name: &Path, access: &Access, connection: &Connection) -> Result<Self, Failure> {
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
            return Ok(Self::File(if name.is_dir() { name.join("member/snap/db") } else { name.to_owned() }));
        };
        let tls = TlsOptions {
            ca_file: access.authority.clone(),
            cert_file: access.certificate.clone(),
            key_file: access.private_key.clone(),
        };
        // Like etcdctl: certificates mean TLS.
        let scheme = if tls.ca_file.is_some() || tls.cert_file.is_some() { "https" } else { "http" };
        let whole = |url: &str| {
            if url.contains("://") { url.to_owned() } else { format!("{scheme}://{}", url.trim()) }
        };
        // A large page takes its time, and there has to be some left for another member.
        let timeout: Duration = connection.timeout.map_or(TIMEOUT, Span::as_duration);
        let client = Coracle::builder()
            .endpoints(urls.split(',').filter(|url| !url.is_empty()).map(whole))
            .tls(tls)
            .attempt_timeout(timeout / 2)
            .deadline(timeout)
            .fail_fast(connection.timeout.is_none())
            .build()
            .map_err(|error| Failure::Coded(code_of(&error), format!("etcd: {}", of_etcd(&error))))?;
        Ok(Self::Running(Gateway::of_etcd(client, access.user()?)))
    }

    /// The keys under a prefix in their order, with their leases; without a prefix also the leases that have no keys.
    pub async fn read(&self, prefix: &[u8]) -> Result<Contents, Failure> {
        let mut contents = match self {
            Self::Running(gateway) => ask(gateway, prefix).await?,
            Self::File(path) => {
                let failed =
                    |why| Failure::Other(format!("{why} file={}", readable(bytes(path.as_os_str()))));
                tokio::task::block_in_place(|| open(path, prefix)).map_err(failed)?
            }
        };
        if !prefix.is_empty() {
            let used: BTreeSet<i64> = contents.keys.iter().map(|entry| entry.lease).collect();
            contents.leases.retain(|lease| used.contains(&lease.id));
        }
        Ok(contents)
    }

    /// Its revision now, if it runs and tells it.
    pub async fn revision(&self, prefix: &[u8]) -> Option<i64> {
        match self {
            Self::Running(gateway) => gateway.revision(prefix).await.ok(),
            Self::File(_) => None,
        }
    }
}

impl Access {
    /// The name and the password. That is never an argument, which all users of the machine would see.
    fn user(&self) -> Result<Option<(String, String)>, Failure> {
        const INSTEAD: &str = "--etcd-password-file or ETCDCTL_PASSWORD";
        let flag = self.user.clone().filter(|user| !user.is_empty());
        let is_flag = flag.is_some();
        let Some(user) = flag.or(proof::text("ETCDCTL_USER")?) else { return Ok(None) };
        let password = match (&self.password_file, proof::text("ETCDCTL_PASSWORD")?, user.split_once(':')) {
            (Some(file), ..) => password::read(file)?.0,
            (None, Some(password), _) => password,
            (None, None, None) => password::ask(&format!("Password of {user} at etcd"), INSTEAD)?.0,
            (None, None, Some(_)) if is_flag => {
                return Err(Failure::Usage(format!(
                    "--etcd-user takes a name alone: the password is asked for, or is in {INSTEAD}"
                )));
            }
            (None, None, Some((name, password))) => return Ok(Some((name.into(), password.into()))),
        };
        Ok(Some((user, password)))
    }
}

fn open(path: &Path, prefix: &[u8]) -> Result<Contents, String> {
    let unreadable = |error| format!("cannot read the snapshot: {error}");
    let found = path.metadata().map_err(unreadable)?;
    if !found.is_file() {
        return Err("a snapshot is not read from front to back: save it to a file first".into());
    }
    let mut file = File::open(path).map_err(unreadable)?;
    // etcd holds this lock for as long as it may change the file under our hands.
    if matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)) {
        return Err("etcd is running on this file: name its URL, or stop it".into());
    }
    say!("reading {}", size(found.len()));
    coracle_etcd_file::read(&mut file, prefix).map_err(|error| error.to_string())
}

async fn ask(gateway: &Gateway, prefix: &[u8]) -> Result<Contents, Failure> {
    let (mut pages, mut keys, mut progress) = (gateway.pages(prefix), Vec::new(), None);
    while let Some(page) = pages.next().await? {
        let progress = progress.get_or_insert_with(|| Progress::new("reading", pages.count.unsigned_abs()));
        for entry in page {
            progress.step((entry.key.len() + entry.value.len()) as u64);
            keys.push(entry);
        }
    }
    progress.into_iter().for_each(Progress::finish);
    let mut ids: BTreeSet<i64> = keys.iter().map(|entry| entry.lease).filter(|id| *id != 0).collect();
    if prefix.is_empty() {
        ids.extend(gateway.leases().await?);
    }
    let lease = |id| async move { Ok::<_, Failure>(gateway.ttl(id).await?.map(|ttl| Lease { id, ttl })) };
    let asked = futures::stream::iter(ids).map(lease).buffered(AT_ONCE);
    let leases = asked.try_filter_map(futures::future::ok).try_collect().await?;
    Ok(Contents {
        revision: pages.revision,
        keys,
        deleted: Vec::new(),
        leases,
        has_users: gateway.has_users().await,
    })
}
