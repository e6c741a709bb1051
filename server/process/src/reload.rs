//! Reloads certificates, keys and the peer secret while a node runs, on SIGHUP and when their files change.
//!
//! Files are polled, following symlinks, and are read once they are unchanged for two polls. A key and a certificate
//! that are written one after the other are therefore read together. A port's files are applied all together or not at
//! all.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use coracle_host::Config;
use coracle_http::Edge;
use coracle_raft::network::Seldom;
use coracle_raft::network::tls::{Keyring, TlsError};
use rustls_pki_types::UnixTime;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::certificates::{Dates, Port};

const LOOK: Duration = Duration::from_secs(1);

/// The metadata that reveals a change: device, inode, length, mtime and ctime. `None` if the file does not exist.
type Stamp = Option<(u64, u64, u64, [i64; 4])>;

fn stamps(files: &[PathBuf]) -> Vec<Stamp> {
    let stamp = |it: std::fs::Metadata| {
        (it.dev(), it.ino(), it.len(), [it.mtime(), it.mtime_nsec(), it.ctime(), it.ctime_nsec()])
    };
    files.iter().map(|file| file.metadata().ok().map(stamp)).collect()
}

/// The credentials of a port, and the files that they were read from.
pub struct Source {
    pub keyring: Keyring,
    port: Port,
    files: Vec<PathBuf>,
    dates: Dates,
    /// The stamps of the files in use. `None` forces a reload even without a change.
    taken: Option<Vec<Stamp>>,
    /// The stamps at the last poll.
    seen: Vec<Stamp>,
    refused: Seldom<String>,
}

impl Source {
    pub fn read(port: Port, config: &Config) -> Result<Self, TlsError> {
        let files = port.files(config);
        let seen = stamps(&files);
        let (credentials, dates) = port.read(config)?;
        let (keyring, taken) = (Keyring::new(credentials), Some(seen.clone()));
        Ok(Self { keyring, port, files, dates, taken, seen, refused: Seldom::default() })
    }

    /// Polls the files once, and reloads them if necessary. This function blocks.
    fn look(&mut self, edge: &Edge, is_asked: bool) {
        let before = std::mem::replace(&mut self.seen, stamps(&self.files));
        self.taken.take_if(|_| is_asked);
        if is_asked || (self.seen == before && self.taken.as_ref() != Some(&self.seen)) {
            self.reload(edge, is_asked);
        }
    }

    /// Rejected files are retried on every poll, because a certificate may become valid or a disk may recover.
    fn reload(&mut self, edge: &Edge, is_asked: bool) {
        let port = self.port.name();
        let read = match self.irregular() {
            Some(file) => Err(TlsError(format!("not a regular file file={}", file.display()))),
            None => self.port.read(&edge.config),
        };
        if stamps(&self.files) != self.seen {
            return;
        }
        let now = UnixTime::now().as_secs();
        // If the current credentials are already invalid, accept invalid new ones too: the other files may be urgently
        // needed.
        let read = read.and_then(|(credentials, dates)| match (dates.flaw(now), self.dates.flaw(now)) {
            (Some(flaw), None) => Err(TlsError(flaw)),
            _ => Ok((credentials, dates)),
        });
        match read {
            Ok((credentials, dates)) => {
                self.keyring.replace(credentials);
                (self.dates, self.taken, self.refused) = (dates, Some(self.seen.clone()), Seldom::default());
                self.show(edge);
                tracing::info!("the credentials for {port} were reloaded");
            }
            Err(error) => {
                self.taken = None;
                edge.metrics.credentials_refused(port);
                if self.refused.is_news(error.to_string()) || is_asked {
                    tracing::error!(
                        "cannot reload the credentials for {port}; the old ones stay in use: {error}"
                    );
                }
            }
        }
    }

    /// The first file that is not a regular file. A pipe can be read only once, and reading it may never end.
    fn irregular(&self) -> Option<&PathBuf> {
        self.files.iter().find(|file| file.metadata().is_ok_and(|it| !it.is_file()))
    }

    fn show(&self, edge: &Edge) {
        self.dates.show(edge);
        edge.metrics.credentials_read(self.port.name(), UnixTime::now().as_secs());
    }

    async fn keep(mut self, edge: Edge, asked: Arc<Notify>) {
        let is_fixed = self.irregular().inspect(|file| {
            tracing::info!(file = %file.display(), "the credentials for {} will not be reloaded, because this is not a regular file", self.port.name());
        });
        let is_fixed = is_fixed.is_some();
        loop {
            self.dates.remind(UnixTime::now().as_secs());
            let is_asked = tokio::time::timeout(LOOK, asked.notified()).await.is_ok();
            if is_fixed {
                continue;
            }
            let edge = edge.clone();
            let looked = tokio::task::spawn_blocking(move || {
                self.look(&edge, is_asked);
                self
            });
            let Ok(source) = looked.await else { return };
            self = source;
        }
    }
}

/// A handle to the tasks that watch the credential files of each port.
pub struct Reload(Vec<Arc<Notify>>);

impl Reload {
    pub fn start(edge: &Edge, sources: [Source; 2], tasks: &mut JoinSet<()>) -> Self {
        let keep = |source: Source| {
            source.show(edge);
            let asked = Arc::new(Notify::new());
            tasks.spawn(source.keep(edge.clone(), asked.clone()));
            asked
        };
        Self(sources.into_iter().filter(|source| !source.files.is_empty()).map(keep).collect())
    }

    /// Reloads all files, whether or not they have changed.
    pub fn now(&self) {
        self.0.iter().for_each(|asked| asked.notify_one());
    }
}
