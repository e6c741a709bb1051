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
use coracle_http::HttpState;
use coracle_raft::transport::KeyedLogThrottle;
use coracle_raft::transport::tls::{Keyring, TlsError};
use rustls_pki_types::UnixTime;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::tls::certificates::{CertificateStatus, PortKind};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The metadata that reveals a change: device, inode, length, mtime and ctime. `None` if the file does not exist.
type FileStamp = Option<(u64, u64, u64, [i64; 4])>;

fn stamps(files: &[PathBuf]) -> Vec<FileStamp> {
    let stamp = |it: std::fs::Metadata| {
        (it.dev(), it.ino(), it.len(), [it.mtime(), it.mtime_nsec(), it.ctime(), it.ctime_nsec()])
    };
    files.iter().map(|file| file.metadata().ok().map(stamp)).collect()
}

/// The credentials of a port, and the files that they were read from.
pub struct CredentialFiles {
    pub keyring: Keyring,
    port: PortKind,
    files: Vec<PathBuf>,
    status: CertificateStatus,
    /// The stamps of the files in use. `None` forces a reload even without a change.
    loaded: Option<Vec<FileStamp>>,
    /// The stamps at the last poll.
    seen: Vec<FileStamp>,
    error_throttle: KeyedLogThrottle<String>,
}

impl CredentialFiles {
    pub fn read(port: PortKind, config: &Config) -> Result<Self, TlsError> {
        let files = port.files(config);
        let seen = stamps(&files);
        let (credentials, status) = port.read(config)?;
        let keyring = Keyring::new(credentials);
        let taken = Some(seen.clone());
        Ok(Self {
            keyring,
            port,
            files,
            status,
            loaded: taken,
            seen,
            error_throttle: KeyedLogThrottle::default(),
        })
    }

    /// Polls the files once, and reloads them if necessary. This function blocks.
    fn poll_files(&mut self, http_state: &HttpState, is_forced: bool) {
        let before = std::mem::replace(&mut self.seen, stamps(&self.files));
        self.loaded.take_if(|_| is_forced);
        if is_forced || (self.seen == before && self.loaded.as_ref() != Some(&self.seen)) {
            self.reload(http_state, is_forced);
        }
    }

    /// Rejected files are retried on every poll, because a certificate may become valid or a disk may recover.
    fn reload(&mut self, http_state: &HttpState, is_forced: bool) {
        let port = self.port.name();
        let read = match self.first_irregular_file() {
            Some(file) => Err(TlsError(format!("not a regular file file={}", file.display()))),
            None => self.port.read(&http_state.config),
        };
        if stamps(&self.files) != self.seen {
            return;
        }

        let now = UnixTime::now().as_secs();
        // If the current credentials are already invalid, accept invalid new ones too: the other files may be urgently
        // needed.
        let read =
            read.and_then(|(credentials, status)| match (status.problem(now), self.status.problem(now)) {
                (Some(problem), None) => Err(TlsError(problem)),
                _ => Ok((credentials, status)),
            });

        match read {
            Ok((credentials, status)) => {
                self.keyring.replace(credentials);
                self.status = status;
                self.loaded = Some(self.seen.clone());
                self.error_throttle = KeyedLogThrottle::default();
                self.update_metrics(http_state);
                tracing::info!("the credentials for {port} were reloaded");
            }
            Err(error) => {
                self.loaded = None;
                http_state.metrics.credentials_refused(port);
                if self.error_throttle.should_log(error.to_string()) || is_forced {
                    tracing::error!(
                        "cannot reload the credentials for {port}; the old ones stay in use: {error}"
                    );
                }
            }
        }
    }

    /// The first file that is not a regular file. A pipe can be read only once, and reading it may never end.
    fn first_irregular_file(&self) -> Option<&PathBuf> {
        self.files.iter().find(|file| file.metadata().is_ok_and(|it| !it.is_file()))
    }

    fn update_metrics(&self, http_state: &HttpState) {
        self.status.update_metrics(http_state);
        http_state.metrics.credentials_read(self.port.name(), UnixTime::now().as_secs());
    }

    async fn watch(mut self, http_state: HttpState, trigger: Arc<Notify>) {
        let is_fixed = self.first_irregular_file().inspect(|file| {
            tracing::info!(file = %file.display(), "the credentials for {} will not be reloaded, because this is not a regular file", self.port.name());
        });
        let is_fixed = is_fixed.is_some();

        loop {
            self.status.warn_if_due(UnixTime::now().as_secs());
            let is_forced = tokio::time::timeout(POLL_INTERVAL, trigger.notified()).await.is_ok();
            if is_fixed {
                continue;
            }

            let http_state = http_state.clone();
            let reloaded = tokio::task::spawn_blocking(move || {
                self.poll_files(&http_state, is_forced);
                self
            });
            let Ok(source) = reloaded.await else { return };
            self = source;
        }
    }
}

/// A handle to the tasks that watch the credential files of each port.
pub struct CredentialReloader(Vec<Arc<Notify>>);

impl CredentialReloader {
    pub fn start(http_state: &HttpState, sources: [CredentialFiles; 2], tasks: &mut JoinSet<()>) -> Self {
        let keep = |source: CredentialFiles| {
            source.update_metrics(http_state);
            let trigger = Arc::new(Notify::new());
            tasks.spawn(source.watch(http_state.clone(), trigger.clone()));
            trigger
        };
        Self(sources.into_iter().filter(|source| !source.files.is_empty()).map(keep).collect())
    }

    /// Reloads all files, whether or not they have changed.
    pub fn reload_now(&self) {
        self.0.iter().for_each(|trigger| trigger.notify_one());
    }
}
