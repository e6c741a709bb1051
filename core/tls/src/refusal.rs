//! Why TLS has failed and will fail again, in the words of who has to mend it.

use std::{fmt, io};

use rustls::pki_types::UnixTime;
use rustls::{AlertDescription as Alert, CertificateError, Error, InvalidMessage};

use crate::algorithm;

/// `Display` calls the other side "it".
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    NoTls,
    /// It takes no HTTP.
    PeerPort,
    /// Nobody who is trusted here has signed its certificate.
    Foreign,
    /// What else is wrong with its certificate.
    Theirs(String),
    /// What it has against ours, or against our having none.
    Ours(&'static str),
}

const SUPPORTED: &str = "That is not supported: sign it with RSA or with ECDSA on P-256, P-384 or P-521, each with SHA-256, SHA-384 or SHA-512, or with Ed25519";

const ALERTS: [(Alert, &str); 8] = [
    (Alert::CertificateRevoked, "it refuses our certificate, which is revoked"),
    (Alert::CertificateRequired, "it requires a client certificate"),
    (Alert::CertificateExpired, "it refuses our certificate, which has expired or is not valid yet"),
    (Alert::UnknownCA, "it refuses our certificate, whose authority it does not trust"),
    (
        Alert::DecryptError,
        "it refuses our certificate, whose signature is of no authority that it trusts, or of an unsupported algorithm",
    ),
    (
        Alert::UnsupportedCertificate,
        "it refuses our certificate, whose extendedKeyUsage lacks clientAuth or serverAuth",
    ),
    (Alert::BadCertificate, "it refuses our certificate, which may be for another host"),
    (Alert::CertificateUnknown, "it refuses our certificate, which it does not trust"),
];

impl Refusal {
    /// Looks through an error and its causes. `None`: it is not about TLS, or may pass.
    #[must_use]
    pub fn of(error: &(dyn std::error::Error + 'static)) -> Option<Self> {
        match error.downcast_ref() {
            Some(Error::InvalidCertificate(error)) => return Some(Self::theirs(error)),
            Some(Error::NoCertificatesPresented) => return Some(Self::Theirs("is missing".to_owned())),
            Some(Error::InvalidMessage(InvalidMessage::InvalidContentType)) => return Some(Self::NoTls),
            Some(Error::AlertReceived(Alert::NoApplicationProtocol)) => return Some(Self::PeerPort),
            _ => {}
        }
        // In TLS 1.3 an alert comes after the handshake, and HTTP/2 hands on nothing but its text.
        let text = error.to_string();
        let alert =
            ALERTS.iter().find(|(alert, _)| text.ends_with(&Error::AlertReceived(*alert).to_string()));
        // Errors of IO hide what they wrap from `source`.
        match (alert, error.downcast_ref().and_then(io::Error::get_ref)) {
            (Some((_, words)), _) => Some(Self::Ours(words)),
            (None, Some(wrapped)) => Self::of(wrapped),
            (None, None) => Self::of(error.source()?),
        }
    }

    fn theirs(error: &CertificateError) -> Self {
        use CertificateError as E;
        // What rustls has no word for keeps the name that webpki gave it.
        let is = |name| format!("{error:?}").contains(name);
        Self::Theirs(match error {
            E::UnsupportedSignatureAlgorithmForPublicKeyContext { signature_algorithm_id: signature, public_key_algorithm_id: key }
                if !algorithm::is_supported_key(key) =>
            {
                format!("is signed by {}, using a key of {}. {SUPPORTED}", algorithm::name(signature), algorithm::name(key))
            }
            E::UnknownIssuer | E::BadSignature | E::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => return Self::Foreign,
            E::Other(_) if is("CaUsedAsEndEntity") => return Self::Foreign,
            E::Other(_) if is("UnsupportedCertVersion") => "is of version 1: sign it again, with a subjectAltName".to_owned(),
            E::ExpiredContext { not_after, .. } => format!("has expired at {}", date(*not_after)),
            E::Revoked => "is revoked".to_owned(),
            E::Expired => "has expired: it ends before it begins".to_owned(),
            E::NotValidYetContext { not_before, .. } => format!("is not valid before {}: are the clocks right?", date(*not_before)),
            E::InvalidPurpose | E::InvalidPurposeContext { .. } => {
                "is for another use: its extendedKeyUsage needs serverAuth for a server, clientAuth for a client, both between nodes".to_owned()
            }
            E::NotValidForNameContext { expected, presented } => {
                let names: Vec<_> = presented.iter().take(10).map(|name| bare(name)).collect();
                let names = if names.is_empty() { "no host".to_owned() } else { names.join(", ") };
                format!("is not for {}: its subjectAltName names {names}", expected.to_str())
            }
            E::UnsupportedSignatureAlgorithmContext { signature_algorithm_id: signature, .. } => {
                format!("is signed by {}. {SUPPORTED}", algorithm::name(signature))
            }
            error => format!("is not accepted: {error}"),
        })
    }
}

/// The host in `DnsName("host")`. A stranger wrote it.
fn bare(name: &str) -> String {
    name.split(['(', ')']).nth(1).unwrap_or(name).trim_matches('"').escape_debug().take(255).collect()
}

fn date(time: UnixTime) -> jiff::Timestamp {
    jiff::Timestamp::from_second(time.as_secs().cast_signed()).unwrap_or(jiff::Timestamp::MAX)
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoTls => f.write_str("it speaks no TLS"),
            Self::PeerPort => f.write_str("it takes no HTTP, like a port for peers: use the one for clients, 7070 if nobody has changed it"),
            Self::Foreign => f.write_str("its certificate is self-signed or of an authority that is not trusted here"),
            Self::Theirs(words) => write!(f, "its certificate {words}"),
            Self::Ours(words) => f.write_str(words),
        }
    }
}
