//! Authenticates cluster members with a shared secret, which TLS 1.3 proves without sending it
//! (`docs/internals/design/security.md`).
//!
//! An Ed25519 key is derived from the secret. Both sides present its public key as a raw key (RFC 7250), accept no
//! other, and sign the handshake with it. An ALPN protocol name identifies which secret is in use. An eavesdropper can
//! test guesses against that name offline, so a secret must be random.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::{SecureRandom, SystemRandom};
use ring::{digest, hkdf};
use rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::server::{AlwaysResolvesServerRawPublicKeys, NoServerSessionStorage};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};

use crate::pinned::PinnedKeyVerifier;
use crate::{TlsError, provider, unusable};

const WHAT: &str = "the peer secret";
const GENERATE_HINT: &str = "generate a strong one with `coracle cert secret FILE`";
const CHARACTERS_MIN: usize = 32;
/// The maximum number of secrets in a file. Each one is tried on a separate connection.
const SECRETS_MAX: usize = 4;
const SALT: &[u8] = b"coracle peer secret 1";
/// The bytes that precede the seed of an Ed25519 key in PKCS#8 (RFC 8410).
const PKCS8: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];

/// A secret that all cluster members share. Only the key derived from it is kept in memory, not its text.
pub struct Secret(Arc<CertifiedKey>);

impl Secret {
    /// The prefix of each secret's ALPN protocol name.
    pub const PROTOCOL: &str = "coracle-secret-";

    /// Generates the text of a new secret from 256 random bits.
    ///
    /// # Errors
    /// If the system's random number generator fails.
    pub fn draw() -> Result<String, TlsError> {
        loop {
            let mut bytes = [0; 32];
            SystemRandom::new().fill(&mut bytes).map_err(|_| rustls::Error::FailedToGetRandomBytes)?;
            let text = URL_SAFE_NO_PAD.encode(bytes);
            if weakness(&text).is_none() {
                return Ok(text);
            }
        }
    }

    /// Reads one to four secrets from a file, one per line. Empty lines and lines that start with `#` are skipped.
    ///
    /// # Errors
    /// If the file cannot be read, or has a weak secret, no secret or too many. Errors never quote the file's contents.
    pub fn read(path: &Path) -> Result<Vec<Self>, TlsError> {
        if !path.exists() && path.to_str().is_some_and(|name| !name.contains('.') && weakness(name).is_none())
        {
            let reason =
                "there is no such file. Its name is not shown, because it looks like the secret itself";
            return Err(TlsError(format!("cannot use {WHAT}: {reason}")));
        }

        let bytes = std::fs::read(path).map_err(|error| unusable(WHAT, path, error))?;
        let text = str::from_utf8(&bytes)
            .map_err(|_| unusable(WHAT, path, format!("the file is not UTF-8 text: {GENERATE_HINT}")))?;

        let mut secrets = Vec::new();
        for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').lines().map(str::trim)) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            if let Some(weakness) = weakness(line) {
                return Err(unusable(WHAT, path, format!("line {number} {weakness}: {GENERATE_HINT}")));
            }
            if secrets.len() == SECRETS_MAX {
                return Err(unusable(WHAT, path, format!("the file holds more than {SECRETS_MAX} secrets")));
            }
            secrets.push(Self::of(line)?);
        }

        if secrets.is_empty() {
            return Err(unusable(WHAT, path, format!("the file holds no secret: {GENERATE_HINT}")));
        }
        Ok(secrets)
    }

    fn of(text: &str) -> Result<Self, TlsError> {
        let failed = || TlsError("cannot derive a key from the peer secret".to_owned());
        let mut seed = [0; 32];
        let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, SALT).extract(text.as_bytes());
        let expanded = extracted.expand(&[b"ed25519"], hkdf::HKDF_SHA256);
        expanded.and_then(|bytes| bytes.fill(&mut seed)).map_err(|_| failed())?;
        let key = PrivatePkcs8KeyDer::from([&PKCS8[..], &seed].concat());
        let key = provider().key_provider.load_private_key(key.into())?;
        let public = key.public_key().ok_or_else(failed)?.to_vec();
        Ok(Self(Arc::new(CertifiedKey::new(vec![public.into()], key))))
    }

    fn pinned(&self) -> Arc<PinnedKeyVerifier> {
        Arc::new(PinnedKeyVerifier::to(self.0.cert[0].clone()))
    }

    fn protocols(&self) -> Vec<Vec<u8>> {
        let name = URL_SAFE_NO_PAD.encode(&digest::digest(&digest::SHA256, &self.0.cert[0]).as_ref()[..9]);
        vec![[Self::PROTOCOL, &name].concat().into_bytes()]
    }

    /// Returns the TLS configuration for accepting connections.
    ///
    /// # Errors
    /// If the provider lacks TLS 1.3.
    pub fn server(&self) -> Result<ServerConfig, TlsError> {
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(self.pinned())
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(self.0.clone())));
        config.alpn_protocols = self.protocols();
        // Disable session resumption, so that every connection proves the secret.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    /// Returns the TLS configuration for opening connections.
    ///
    /// # Errors
    /// If the provider lacks TLS 1.3.
    pub fn client(&self) -> Result<ClientConfig, TlsError> {
        let mut config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(self.pinned())
            .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(self.0.clone())));
        config.alpn_protocols = self.protocols();
        config.resumption = Resumption::disabled();
        config.enable_sni = false;
        Ok(config)
    }
}

/// Returns a sign that the secret was chosen by a person and is not random. `None` does not prove that it is random.
fn weakness(secret: &str) -> Option<&'static str> {
    const WORDS: [&str; 6] = ["secret", "password", "changeme", "example", "coracle", "qwerty"];
    let bytes = secret.as_bytes();
    let lower = secret.to_ascii_lowercase();

    // Count the distinct trigrams, except for runs such as `abc`, `cba` and `aaa`.
    let is_run = |three: &&[u8]| {
        let step = three[1].wrapping_sub(three[0]);
        matches!(step, 0 | 1 | 0xff) && step == three[2].wrapping_sub(three[1])
    };
    let surprises: BTreeSet<&[u8]> = bytes.windows(3).filter(|three| !is_run(three)).collect();
    let kinds = [u8::is_ascii_digit, u8::is_ascii_lowercase, u8::is_ascii_uppercase];

    if !bytes.iter().all(u8::is_ascii_graphic) {
        Some("contains spaces or characters other than printable ASCII")
    } else if bytes.len() < CHARACTERS_MIN {
        Some("is shorter than 32 characters")
    } else if surprises.len() < 20
        || BTreeSet::from_iter(bytes).len() < 8
        || kinds.into_iter().filter(|is| bytes.iter().any(is)).count() < 2
        || WORDS.iter().any(|word| lower.contains(word))
    {
        Some("can be guessed")
    } else {
        None
    }
}
