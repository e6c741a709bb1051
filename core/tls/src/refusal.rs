//! Explains TLS failures that a retry will not fix, in terms that an operator can act on.

use std::{fmt, io};

use rustls::pki_types::UnixTime;
use rustls::{AlertDescription as Alert, CertificateError, Error, InvalidMessage};

use crate::algorithm;

/// The reason for a permanent TLS failure. The `Display` text refers to the remote side as "it".
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// The remote side does not use TLS.
    NoTls,
    /// The remote side does not accept HTTP, so this is probably a peer port.
    PeerPort,
    /// The remote certificate is not signed by a trusted CA.
    Foreign,
    /// The remote certificate has another problem, which the text describes.
    Theirs(String),
    /// The remote side rejected the local certificate, or requires one.
    Ours(&'static str),
}

const SUPPORTED: &str = "That is not supported: sign it with RSA or with ECDSA on P-256, P-384 or P-521, each with SHA-256, SHA-384 or SHA-512, or with Ed25519";

const ALERTS: [(Alert, &str); 8] = [
    (Alert::CertificateRevoked, "it rejects our certificate, which is revoked"),
    (Alert::CertificateRequired, "it requires a client certificate"),
    (Alert::CertificateExpired, "it rejects our certificate, which has expired or is not valid yet"),
    (Alert::UnknownCA, "it rejects our certificate, whose CA it does not trust"),
    (
        Alert::DecryptError,
        "it rejects our certificate, which is signed by an untrusted CA or with an unsupported algorithm",
    ),
    (
        Alert::UnsupportedCertificate,
        "it rejects our certificate, whose extendedKeyUsage lacks clientAuth or serverAuth",
    ),
    (Alert::BadCertificate, "it rejects our certificate, which may be for another host"),
    (Alert::CertificateUnknown, "it rejects our certificate, which it does not trust"),
];

impl Refusal {
    /// Searches an error and its sources for a permanent TLS failure. Returns `None` if the error is not about TLS, or
    /// may be temporary.
    #[must_use]
    pub fn of(error: &(dyn std::error::Error + 'static)) -> Option<Self> {
        match error.downcast_ref() {
            Some(Error::InvalidCertificate(error)) => return Some(Self::theirs(error)),
            Some(Error::NoCertificatesPresented) => return Some(Self::Theirs("is missing".to_owned())),
            Some(Error::InvalidMessage(InvalidMessage::InvalidContentType)) => return Some(Self::NoTls),
            Some(Error::AlertReceived(Alert::NoApplicationProtocol)) => return Some(Self::PeerPort),
            _ => {}
        }
        // In TLS 1.3 the alert arrives after the handshake, and the HTTP/2 layer passes on only its text.
        let text = error.to_string();
        let alert =
            ALERTS.iter().find(|(alert, _)| text.ends_with(&Error::AlertReceived(*alert).to_string()));
        // The `source` of an `io::Error` skips the error that it wraps.
        match (alert, error.downcast_ref().and_then(io::Error::get_ref)) {
            (Some((_, words)), _) => Some(Self::Ours(words)),
            (None, Some(wrapped)) => Self::of(wrapped),
            (None, None) => Self::of(error.source()?),
        }
    }

    fn theirs(error: &CertificateError) -> Self {
        use CertificateError as E;
        // Errors that rustls has no variant for keep their webpki name in the `Debug` output.
        let is = |name| format!("{error:?}").contains(name);

        Self::Theirs(match error {
            E::UnsupportedSignatureAlgorithmForPublicKeyContext { signature_algorithm_id: signature, public_key_algorithm_id: key }
                if !algorithm::is_supported_key(key) =>
            {
                format!("is signed by {}, using a key of {}. {SUPPORTED}", algorithm::name(signature), algorithm::name(key))
            }
            E::UnknownIssuer | E::BadSignature | E::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => return Self::Foreign,
            E::Other(_) if is("CaUsedAsEndEntity") => return Self::Foreign,
            E::Other(_) if is("UnsupportedCertVersion") => "is X.509 version 1: sign it again, with a subjectAltName".to_owned(),
            E::ExpiredContext { not_after, .. } => format!("has expired at {}", date(*not_after)),
            E::Revoked => "is revoked".to_owned(),
            E::Expired => "has expired: its validity period ends before it starts".to_owned(),
            E::NotValidYetContext { not_before, .. } => format!("is not valid before {}: check the clocks", date(*not_before)),
            E::InvalidPurpose | E::InvalidPurposeContext { .. } => {
                "is not valid for this purpose: its extendedKeyUsage needs serverAuth for a server, clientAuth for a client, both between nodes".to_owned()
            }
            E::NotValidForNameContext { expected, presented } => {
                let names: Vec<_> = presented.iter().take(10).map(|name| host_of(name)).collect();
                let names = if names.is_empty() { "no host".to_owned() } else { names.join(", ") };
                format!("is not valid for {}: its subjectAltName names {names}", expected.to_str())
            }
            E::UnsupportedSignatureAlgorithmContext { signature_algorithm_id: signature, .. } => {
                format!("is signed by {}. {SUPPORTED}", algorithm::name(signature))
            }
            error => format!("is not accepted: {error}"),
        })
    }
}

/// Extracts the host from `DnsName("host")`. The name is untrusted input, so it is escaped and truncated.
fn host_of(name: &str) -> String {
    name.split(['(', ')']).nth(1).unwrap_or(name).trim_matches('"').escape_debug().take(255).collect()
}

fn date(time: UnixTime) -> jiff::Timestamp {
    jiff::Timestamp::from_second(time.as_secs().cast_signed()).unwrap_or(jiff::Timestamp::MAX)
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoTls => f.write_str("it does not use TLS"),
            Self::PeerPort => f.write_str(
                "it does not accept HTTP, so this may be a peer port: use the client port, 7070 by default",
            ),
            Self::Foreign => {
                f.write_str("its certificate is self-signed or signed by a CA that is not trusted here")
            }
            Self::Theirs(words) => write!(f, "its certificate {words}"),
            Self::Ours(words) => f.write_str(words),
        }
    }
}
