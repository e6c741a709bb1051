//! A secret that all members share, proven by TLS 1.3 and never sent (ADR 0031).
//!
//! An Ed25519 key is derived from it. Both sides show its public half as a raw key (RFC 7250), accept no other, and sign the
//! handshake with it. Which secret is meant is said by ALPN. Whoever listens in can try guesses against that name at home,
//! so a secret must be random.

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

use crate::pinned::Pinned;
use crate::{TlsError, provider, unusable};

const WHAT: &str = "the peer secret";
const MAKE: &str = "`coracle cert secret FILE` makes a good one";
const CHARACTERS_MIN: usize = 32;
/// Each is tried on a connection of its own.
const SECRETS_MAX: usize = 4;
const SALT: &[u8] = b"coracle peer secret 1";
/// What stands before the seed of an Ed25519 key in PKCS#8 (RFC 8410).
const PKCS8: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];

/// See the module. It keeps the key, not the text.
pub struct Secret(Arc<CertifiedKey>);

impl Secret {
    /// What the protocol of each secret begins with, in ALPN.
    pub const PROTOCOL: &str = "coracle-secret-";

    /// The text of a new one: 256 random bits.
    ///
    /// # Errors
    /// If the system has no randomness.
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

    /// The secrets of a file, one a line; at least one. Empty lines and those with `#` in front are passed over.
    ///
    /// # Errors
    /// The file cannot be read, or one of them is weak. No error repeats what is in it.
    pub fn read(path: &Path) -> Result<Vec<Self>, TlsError> {
        if !path.exists() && path.to_str().is_some_and(|name| !name.contains('.') && weakness(name).is_none())
        {
            let reason =
                "there is no such file. Its name is not repeated, for it looks like the secret itself";
            return Err(TlsError(format!("cannot use {WHAT}: {reason}")));
        }
        let bytes = std::fs::read(path).map_err(|error| unusable(WHAT, path, error))?;
        let text = str::from_utf8(&bytes)
            .map_err(|_| unusable(WHAT, path, format!("it is no text in UTF-8: {MAKE}")))?;
        let mut secrets = Vec::new();
        for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').lines().map(str::trim)) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            if let Some(weakness) = weakness(line) {
                return Err(unusable(WHAT, path, format!("line {number} {weakness}: {MAKE}")));
            }
            if secrets.len() == SECRETS_MAX {
                return Err(unusable(WHAT, path, format!("the file holds more than {SECRETS_MAX}")));
            }
            secrets.push(Self::of(line)?);
        }
        if secrets.is_empty() {
            return Err(unusable(WHAT, path, format!("the file holds none: {MAKE}")));
        }
        Ok(secrets)
    }

    fn of(text: &str) -> Result<Self, TlsError> {
        let failed = || TlsError("no key can be derived from the peer secret".to_owned());
        let mut seed = [0; 32];
        let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, SALT).extract(text.as_bytes());
        let expanded = extracted.expand(&[b"ed25519"], hkdf::HKDF_SHA256);
        expanded.and_then(|bytes| bytes.fill(&mut seed)).map_err(|_| failed())?;
        let key = PrivatePkcs8KeyDer::from([&PKCS8[..], &seed].concat());
        let key = provider().key_provider.load_private_key(key.into())?;
        let public = key.public_key().ok_or_else(failed)?.to_vec();
        Ok(Self(Arc::new(CertifiedKey::new(vec![public.into()], key))))
    }

    fn pinned(&self) -> Arc<Pinned> {
        Arc::new(Pinned::to(self.0.cert[0].clone()))
    }

    fn protocols(&self) -> Vec<Vec<u8>> {
        let name = URL_SAFE_NO_PAD.encode(&digest::digest(&digest::SHA256, &self.0.cert[0]).as_ref()[..9]);
        vec![[Self::PROTOCOL, &name].concat().into_bytes()]
    }

    /// For who listens.
    ///
    /// # Errors
    /// If the provider lacks TLS 1.3.
    pub fn server(&self) -> Result<ServerConfig, TlsError> {
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(self.pinned())
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(self.0.clone())));
        config.alpn_protocols = self.protocols();
        // Each connection has its own proof.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    /// For who dials.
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

/// What shows that somebody has made it up. That nothing does is no proof of the opposite.
fn weakness(secret: &str) -> Option<&'static str> {
    const WORDS: [&str; 6] = ["secret", "password", "changeme", "example", "coracle", "qwerty"];
    let (bytes, lower) = (secret.as_bytes(), secret.to_ascii_lowercase());
    // Three characters are a surprise if they were not there before, and neither count nor repeat one.
    let is_run = |three: &&[u8]| {
        let step = three[1].wrapping_sub(three[0]);
        matches!(step, 0 | 1 | 0xff) && step == three[2].wrapping_sub(three[1])
    };
    let surprises: BTreeSet<&[u8]> = bytes.windows(3).filter(|three| !is_run(three)).collect();
    let kinds = [u8::is_ascii_digit, u8::is_ascii_lowercase, u8::is_ascii_uppercase];
    if !bytes.iter().all(u8::is_ascii_graphic) {
        Some("has spaces or other characters than those of ASCII")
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
