//! The client's TLS configuration: the trusted CAs and the client certificate.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::PathBuf;

use coracle_tls::{Identity, TlsError, Trust};
use rustls::ClientConfig;

/// PEM files for TLS. Without a CA file, the system's CAs are trusted. The files are reloaded when a connection fails
/// or is rejected, so they can be replaced while the client runs.
#[derive(Debug, Clone, Default)]
pub struct TlsOptions {
    /// The CA certificates to trust, or the server certificates themselves. If set, nothing else is trusted.
    pub ca_file: Option<PathBuf>,
    /// The client certificate chain, for servers that require mutual TLS.
    pub cert_file: Option<PathBuf>,
    /// The client certificate's private key, unless it is in `cert_file`.
    pub key_file: Option<PathBuf>,
}

/// A TLS configuration, and the files that it can be reloaded from.
#[derive(Clone)]
pub(crate) struct ReloadableTls {
    pub(crate) config: ClientConfig,
    pub(crate) options: TlsOptions,
    /// A hash of the files that `config` was built from. `None` if there is nothing to reload.
    fingerprint: Option<u64>,
}

impl ReloadableTls {
    pub(crate) fn load(options: TlsOptions, https: bool) -> Result<Self, TlsError> {
        // Hash before loading, so that a file that changes in between is reloaded later.
        let fingerprint = if https { fingerprint(&options) } else { None };
        Ok(Self { config: config(&options, https)?, options, fingerprint })
    }

    pub(crate) fn is_reloadable(&self) -> bool {
        self.fingerprint.is_some()
    }

    /// Returns whether the files have changed. Missing, incomplete or mismatched files leave the configuration as it
    /// is.
    pub(crate) fn reload(&mut self) -> bool {
        let Some(before) = self.fingerprint else { return false };
        let Some(now) = fingerprint(&self.options).filter(|now| *now != before) else { return false };
        let Ok(config) = config(&self.options, true) else { return false };
        self.config = config;
        self.fingerprint = Some(now);
        true
    }
}

/// A hash of the files' contents. `None` if there are no files, or if one is missing or a pipe, which can be read only
/// once.
fn fingerprint(options: &TlsOptions) -> Option<u64> {
    let mut files =
        [&options.ca_file, &options.cert_file, &options.key_file].into_iter().flatten().peekable();
    files.peek()?;
    let mut hasher = DefaultHasher::new();
    for file in files {
        file.is_file().then(|| std::fs::read(file).ok())??.hash(&mut hasher);
    }
    Some(hasher.finish())
}

/// Builds the configuration for `options`. The system's CAs are loaded only if `https` is true.
fn config(options: &TlsOptions, https: bool) -> Result<ClientConfig, TlsError> {
    let mut trust = Trust::read(&options.ca_file)?;
    if https && options.ca_file.is_none() {
        trust = trust.and_the_system();
    }
    let client_identity = match (&options.cert_file, &options.key_file) {
        (Some(file), key) => Some(Identity::read(file, key.as_ref().unwrap_or(file))?),
        (None, Some(_)) if https => {
            return Err(TlsError(
                "a private key was given without a certificate; add --cert (`cert_file` in Rust)".to_owned(),
            ));
        }
        (None, _) => None,
    };
    let mut config = trust.client(client_identity.as_ref(), rustls::DEFAULT_VERSIONS)?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(config)
}
