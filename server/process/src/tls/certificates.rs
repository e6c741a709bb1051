//! Loads this node's TLS certificates and peer secret, and warns about those that expire or that peers will reject.
//!
//! No warning prevents a start: the node may be alone, or its peers may trust more CAs than it does.

use std::ops::RangeInclusive;
use std::path::PathBuf;

use coracle_app::cluster::health;
use coracle_host::config::{self, Config};
use coracle_http::HttpState;
use coracle_raft::transport::tls::{ClientAuth, ClientPortTls, PeerTls, TlsCredentials};
use coracle_tls::{Facts, Refusal, TlsError};

const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;
const EXPIRY_WARNING_SECONDS: u64 = 30 * DAY;

/// The kinds of port that have their own credentials. All client ports share one set.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum PortKind {
    Clients,
    Peers,
}

type FileSetting<'a> = (&'static str, Option<&'a PathBuf>);

impl PortKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Clients => "clients",
            Self::Peers => "peers",
        }
    }

    /// The settings for the certificate, the CAs and the revocation list.
    fn settings(self, config: &Config) -> [FileSetting<'_>; 3] {
        match self {
            Self::Clients => [
                ("tls_cert", config.tls_cert.as_ref()),
                ("tls_client_ca", config.tls_client_ca.as_ref()),
                ("tls_client_crl", config.tls_client_crl.as_ref()),
            ],
            Self::Peers => [
                ("peer_tls_cert", config.peer_tls_cert.as_ref()),
                ("peer_tls_ca", config.peer_tls_ca.as_ref()),
                ("peer_tls_crl", config.peer_tls_crl.as_ref()),
            ],
        }
    }

    pub fn files(self, config: &Config) -> Vec<PathBuf> {
        let keys = match self {
            Self::Clients => [config.tls_key.as_ref(), None],
            Self::Peers => [config.peer_tls_key.as_ref(), config.peer_secret_file.as_ref()],
        };
        self.settings(config).map(|(_, file)| file).into_iter().chain(keys).flatten().cloned().collect()
    }

    /// Reads the port's credentials from disk. This function blocks.
    pub fn read(self, config: &Config) -> Result<(TlsCredentials, CertificateStatus), TlsError> {
        let (credentials, objection) = match self {
            Self::Clients => {
                (client_port_tls(config).map_or(Ok(TlsCredentials::default()), |tls| tls.read())?, None)
            }
            Self::Peers => {
                let tls = peer_tls(config);
                let secret = config.peer_secret_file.as_deref();
                let credentials = TlsCredentials::for_peers(tls.as_ref(), secret, config.peer_allow_plain)?
                    .with_address_check(config.peer_tls_check_address);
                (credentials, tls.and_then(|tls| tls.own_certificate_error()))
            }
        };

        let [own, authorities, (list, _)] = self.settings(config);
        let status = CertificateStatus {
            unusable_cas: unusable_cas(authorities.1),
            own: ValidityPeriod::of(own),
            cas: ValidityPeriod::of(authorities),
            crl: credentials.revoked().next_update().map(|next| (list, next)),
            peer_rejection: objection,
            last_warned: None,
        };
        Ok((credentials, status))
    }
}

/// A warning for each CA in the file whose key is of an unsupported kind.
fn unusable_cas(file: Option<&PathBuf>) -> Vec<String> {
    // A pipe can be read only once.
    let Some(file) = file.filter(|file| file.is_file()) else { return Vec::new() };
    let certificates = coracle_tls::certificates(file).unwrap_or_default();
    let warning = |facts: Facts<'_>| {
        Some(format!(
            "a CA cannot verify any certificate: its key is {}, which is not supported. Use RSA with 2048 to 8192 bits, \
             ECDSA on P-256, P-384 or P-521, or Ed25519 name={:?} file={}",
            facts.unsupported_key()?,
            facts.common_name().unwrap_or_default(),
            file.display()
        ))
    };
    certificates.iter().filter_map(|one| warning(Facts::of(one)?)).collect()
}

fn client_port_tls(config: &Config) -> Option<ClientPortTls> {
    Some(ClientPortTls {
        certificate: config.tls_cert.clone()?,
        key: config.tls_key.clone()?,
        client_ca: config.tls_client_ca.clone(),
        client_crl: config.tls_client_crl.clone(),
        tls12_ciphers: config.tls12_ciphers.clone(),
        client_auth: match config.tls_client_auth {
            config::ClientAuth::None => ClientAuth::None,
            config::ClientAuth::Optional => ClientAuth::Optional,
            config::ClientAuth::Required => ClientAuth::Required,
        },
    })
}

fn peer_tls(config: &Config) -> Option<PeerTls> {
    Some(PeerTls {
        certificate: config.peer_tls_cert.clone()?,
        key: config.peer_tls_key.clone()?,
        ca: config.peer_tls_ca.clone()?,
        crl: config.peer_tls_crl.clone(),
    })
}

/// The validity periods and known problems of a port's credentials, for warnings and metrics.
pub struct CertificateStatus {
    own: Option<ValidityPeriod>,
    cas: Option<ValidityPeriod>,
    /// The setting of the revocation list, and its next update.
    crl: Option<(&'static str, u64)>,
    /// Why a peer with the same files would reject this node.
    peer_rejection: Option<Refusal>,
    unusable_cas: Vec<String>,
    last_warned: Option<u64>,
}

impl CertificateStatus {
    fn validity_periods(&self) -> impl Iterator<Item = &ValidityPeriod> {
        self.own.iter().chain(&self.cas)
    }

    /// Why peers or clients would reject this node's certificate, if they would.
    pub fn problem(&self, now: u64) -> Option<String> {
        let outside = self.own.as_ref().filter(|own| !own.valid.contains(&now));
        let outside = outside.and_then(|own| {
            Some(format!("the certificate {} file={}", warning(&own.valid, now)?, own.file.display()))
        });
        outside.or_else(|| self.peer_rejection())
    }

    fn peer_rejection(&self) -> Option<String> {
        Some(format!(
            "peers with this --peer-tls-ca will reject this node: {}",
            self.peer_rejection.as_ref()?
        ))
    }

    pub fn update_metrics(&self, http_state: &HttpState) {
        for term in self.validity_periods() {
            http_state.metrics.certificate_expires(term.setting, *term.valid.end());
            health::set_certificate_expiry(&http_state.app, term.setting, *term.valid.end());
        }
        if let Some((setting, next)) = self.crl {
            http_state.metrics.crl_next_update(setting, next);
        }
    }

    /// Logs warnings on the first call, then daily, and hourly once something has expired.
    pub fn warn_if_due(&mut self, now: u64) {
        let ends =
            self.validity_periods().map(|term| *term.valid.end()).chain(self.crl.map(|(_, next)| next));
        let first_end = ends.min().unwrap_or(u64::MAX);
        match self.last_warned {
            Some(at) if at > first_end && now < at + HOUR => return,
            Some(at) if now <= first_end && now < at + DAY => return,
            Some(_) => {}
            None => {
                self.peer_rejection()
                    .iter()
                    .chain(&self.unusable_cas)
                    .for_each(|words| tracing::warn!("{words}"));
            }
        }

        self.last_warned = Some(now);
        for term in self.validity_periods() {
            if let Some(warning) = warning(&term.valid, now) {
                tracing::warn!(setting = term.setting, file = %term.file.display(), "a certificate {warning}");
            }
        }
        if let Some((setting, next)) = self.crl.filter(|(_, next)| *next < now) {
            tracing::warn!(
                setting,
                "a revocation list was due for replacement at {}; it remains in effect",
                date(next)
            );
        }
    }
}

/// The validity period of a certificate file, in seconds since the Unix epoch.
struct ValidityPeriod {
    setting: &'static str,
    file: PathBuf,
    valid: RangeInclusive<u64>,
}

impl ValidityPeriod {
    fn of((setting, file): FileSetting<'_>) -> Option<Self> {
        // A pipe can be read only once.
        let file = file.filter(|file| file.is_file())?.clone();
        let certificates = coracle_tls::certificates(&file).ok()?;
        let times = certificates.iter().filter_map(|one| Some(Facts::of(one)?.valid));
        // A chain needs all of its certificates to be valid, but a CA file may keep an old CA next to its successor.
        let valid = if setting.ends_with("_ca") {
            times.max_by_key(|valid| *valid.end())
        } else {
            times.reduce(|a, b| *a.start().max(b.start())..=*a.end().min(b.end()))
        }?;
        Some(Self { setting, file, valid })
    }
}

fn date(seconds: u64) -> coracle_api::Instant {
    coracle_api::Instant::from_unix_ms(seconds * 1000)
}

fn warning(valid: &RangeInclusive<u64>, now: u64) -> Option<String> {
    let [start, end] = [valid.start(), valid.end()].map(|at| date(*at));
    match valid.end().checked_sub(now) {
        _ if now < *valid.start() => Some(format!("is not valid before {start}: check the system clock")),
        None => Some(format!("has expired at {end}: renew it")),
        Some(..EXPIRY_WARNING_SECONDS) => Some(format!("expires soon, at {end}: renew it")),
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_before_validity_and_near_expiry() {
        let on = |day| warning(&(DAY..=90 * DAY), day * DAY);
        assert!(on(0).unwrap().starts_with("is not valid before 1970-01-02"));
        assert_eq!(on(59), None);
        assert!(on(61).unwrap().starts_with("expires soon, at 1970-04-01"));
        assert!(on(91).unwrap().starts_with("has expired"));
    }

    #[test]
    fn warns_daily_then_at_expiry_then_hourly() {
        let end = 2 * DAY + 60;
        let own = Some(ValidityPeriod { setting: "tls_cert", file: PathBuf::new(), valid: 0..=end });
        let mut status = CertificateStatus {
            own,
            cas: None,
            crl: None,
            peer_rejection: None,
            unusable_cas: Vec::new(),
            last_warned: None,
        };
        let is_logged = |now: &u64| {
            status.warn_if_due(*now);
            status.last_warned == Some(*now)
        };
        let reported: Vec<u64> = (0..end + HOUR + 60).filter(is_logged).collect();
        assert_eq!(reported, [0, DAY, 2 * DAY, end + 1, end + 1 + HOUR]);
    }
}
