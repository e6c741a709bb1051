//! Creates the node CA and the client CA in a directory, and issues and revokes certificates with them.
//!
//! Keys are ECDSA on P-256, which every client supports. A CA's name is derived from its key, so signing needs only
//! the key, and no two CAs have the same name. CAs that other programs created are rejected.

use std::fmt::Write as _;
use std::fs::{DirBuilder, File};
use std::io::Read;
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use coracle_client::api::Instant;
use coracle_tls::{Facts, Revoked, certificates};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, ExtendedKeyUsagePurpose,
    IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SanType, SerialNumber,
    date_time_ymd,
};

use super::ca_kind::{CaKind, now};
use super::issued;
use crate::support::atomic_file::{self, FileMode, path_error};
use crate::support::exit::Failure;

const DAY: u64 = 24 * 3600;
/// Certificates and revocation lists are backdated by this many seconds, to tolerate clocks that are behind.
const BACKDATE_SECONDS: u64 = 3600;

impl CaKind {
    fn common_name(self, key: &KeyPair) -> String {
        let last = key.public_key_raw().iter().rev().take(6);
        last.fold(format!("Coracle {} ", self.name()), |mut name, byte| {
            let _ = write!(name, "{byte:02x}");
            name
        })
    }

    fn params(self, key: &KeyPair, until: u64) -> CertificateParams {
        let mut params = params(&self.common_name(key), until);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params
    }
}

/// Converts Unix seconds to rcgen's time type. This is a macro because naming that type would need another dependency.
macro_rules! at {
    ($seconds:expr) => {
        date_time_ymd(1970, 1, 1) + Duration::from_secs($seconds)
    };
}

fn params(name: &str, until: u64) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = at!(now().as_secs().saturating_sub(BACKDATE_SECONDS));
    params.not_after = at!(until);
    params
}

/// Creates both CAs, each with an empty revocation list. Returns the paths of their files.
pub fn create(dir: &Path, days: u32) -> Result<Vec<PathBuf>, Failure> {
    let all = CaKind::BOTH.map(|side| side.files(dir)).concat();
    atomic_file::ensure_absent(&all, "use another --dir for new CAs")?;
    DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(|error| path_error(dir, error))?;
    issued::create(dir)?;
    for side in CaKind::BOTH {
        let key = KeyPair::generate()?;
        let [key_file, own, _] = side.files(dir);
        let certificate = side.params(&key, now().as_secs() + u64::from(days) * DAY).self_signed(&key)?;
        atomic_file::write(&key_file, &key.serialize_pem(), FileMode::Owner, false)?;
        atomic_file::write(&own, &certificate.pem(), FileMode::All, false)?;
        CertificateAuthority::open(dir, side)?.write_crl(&[])?;
    }
    Ok(all)
}

/// Returns the CA that has signed the certificate in this file, and the certificate's serial number.
pub fn identify(dir: &Path, certificate: &Path) -> Result<(CaKind, Vec<u8>), Failure> {
    let chain = certificates(certificate)?;
    let facts = Facts::of(&chain[0]).filter(|facts| !facts.is_authority());
    let facts = facts.ok_or_else(|| {
        path_error(certificate, "a CA cannot be revoked: remove it from the nodes' CA files instead")
    })?;
    for side in CaKind::BOTH {
        let [_, own, _] = side.files(dir);
        let own = certificates(&own)?;
        if own.iter().filter_map(|one| Facts::of(one)).any(|one| facts.names_as_issuer(&one)) {
            return Ok((side, facts.serial.to_vec()));
        }
    }
    Err(path_error(certificate, format_args!("the certificate was not signed by a CA in {}", dir.display())))
}

/// A CA that is open for signing. It holds a lock on its key file, so no other command can sign concurrently.
pub struct CertificateAuthority {
    dir: PathBuf,
    side: CaKind,
    issuer: Issuer<'static, KeyPair>,
    until: u64,
    _locked: File,
}

impl CertificateAuthority {
    pub fn open(dir: &Path, side: CaKind) -> Result<Self, Failure> {
        let [key_file, own, _] = side.files(dir);
        let mut text = String::new();
        let opened = File::open(&key_file).and_then(|mut file| file.read_to_string(&mut text).map(|_| file));
        let locked = opened.map_err(|error| {
            path_error(
                &key_file,
                format_args!("cannot read the CA key: {error}; create a CA with `coracle cert ca`, or specify its directory with --dir"),
            )
        })?;
        // Some file systems have no locks.
        let _ = locked.lock();

        let key = KeyPair::from_pem(&text)
            .map_err(|error| path_error(&key_file, format_args!("invalid CA key: {error}")))?;
        let name = side.common_name(&key);

        let all = certificates(&own)?;
        let facts = Facts::of(&all[0]).filter(|facts| all.len() == 1 && facts.common_name() == Some(&name));
        let foreign = || {
            path_error(
                &own,
                "the file must contain only the certificate that `coracle cert ca` created for this CA key",
            )
        };
        let until = *facts.ok_or_else(foreign)?.valid.end();
        if until <= now().as_secs() {
            return Err(path_error(&own, "the CA has expired: create a new one in another --dir"));
        }

        let issuer = Issuer::new(side.params(&key, until), key);
        Ok(Self { dir: dir.to_owned(), side, issuer, until, _locked: locked })
    }

    /// Issues a certificate as `NAME.key` and `NAME.pem`, and returns its expiry time. `hosts` applies only to nodes.
    pub fn issue(&self, name: &str, hosts: &[String], days: u32, replaces: bool) -> Result<Instant, Failure> {
        check_name(name)?;

        let until = self.until.min(now().as_secs() + u64::from(days) * DAY);
        let mut params = params(name, until);
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if self.side == CaKind::Nodes {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
            params.subject_alt_names = hosts.iter().map(|it| host_san(it)).collect::<Result<_, _>>()?;
        } else {
            params.subject_alt_names = vec![user_san(name)?];
        }

        let files = ["key", "pem"].map(|ending| self.dir.join(format!("{name}.{ending}")));
        if !replaces {
            atomic_file::ensure_absent(&files, "use --force to overwrite it")?;
        }

        // The serial number is derived from the key.
        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, &self.issuer)?;

        // Recorded first, so that no certificate exists that cannot be revoked.
        for side in CaKind::BOTH.into_iter().filter(|side| side.files(&self.dir)[1].exists()) {
            issued::adopt(&self.dir, side)?;
        }
        let facts = Facts::of(certificate.der())
            .ok_or_else(|| path_error(&files[1], "cannot read the new certificate"))?;
        issued::record(&self.dir, name, facts.serial, &certificate.pem())?;

        atomic_file::write(&files[0], &key.serialize_pem(), FileMode::Owner, replaces)?;
        atomic_file::write(&files[1], &certificate.pem(), FileMode::All, replaces)?;
        Ok(Instant::from_unix_ms(until * 1000))
    }

    /// Adds serial numbers to the revocation list. Returns how many were not on it yet.
    pub fn revoke(&self, serials: &[Vec<u8>]) -> Result<usize, Failure> {
        let [_, own, list] = self.side.files(&self.dir);
        let before = Revoked::read(&list, &certificates(&own)?)?;
        let mut entries: Vec<_> = before.entries().collect();
        let known = entries.len();
        for serial in serials {
            if entries.iter().all(|(listed, _)| listed != serial) {
                entries.push((serial, now().as_secs()));
            }
        }
        self.write_crl(&entries)?;
        Ok(entries.len() - known)
    }

    /// Writes the revocation list. Nothing refreshes it periodically, so it is valid for as long as the CA.
    fn write_crl(&self, entries: &[(&[u8], u64)]) -> Result<(), Failure> {
        let entry = |(serial, since): &(&[u8], u64)| RevokedCertParams {
            serial_number: SerialNumber::from_slice(serial),
            revocation_time: at!(*since),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: at!(now().as_secs().saturating_sub(BACKDATE_SECONDS)),
            next_update: at!(self.until),
            crl_number: (entries.len() as u64 + 1).into(),
            issuing_distribution_point: None,
            revoked_certs: entries.iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let [.., path] = self.side.files(&self.dir);
        atomic_file::write(&path, &list.signed_by(&self.issuer)?.pem()?, FileMode::All, true)
    }
}

/// Checks that `name` is usable both as a file name and as a certificate's common name.
fn check_name(name: &str) -> Result<(), Failure> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-+@".contains(&byte));
    if CaKind::BOTH.iter().any(|side| side.name().eq_ignore_ascii_case(name)) {
        Err(Failure::Usage(format!("this name is reserved for a CA; choose another name={name}")))
    } else if is_plain && name.len() <= 64 && name.starts_with(char::is_alphanumeric) {
        Ok(())
    } else {
        Err(Failure::Usage(format!(
            "invalid name: use at most 64 ASCII letters, digits and . _ - + @, starting with a letter or digit name={name:?}"
        )))
    }
}

fn is_domain(name: &str) -> bool {
    let is_label = |label: &str| {
        let is_plain = label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        is_plain && (1..64).contains(&label.len()) && label.trim_matches('-') == label
    };
    let is_number = |label: &str| label.bytes().all(|byte| byte.is_ascii_digit());
    name.len() < 254 && name.split('.').all(is_label) && !name.rsplit('.').next().is_some_and(is_number)
}

fn host_san(text: &str) -> Result<SanType, Failure> {
    let wrong = |reason| Err(Failure::Usage(format!("{reason} host={text:?}")));
    match text.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>() {
        Ok(address) if address.is_unspecified() => {
            wrong("clients cannot connect to a wildcard address: specify the machine's actual addresses")
        }
        Ok(address) => Ok(SanType::IpAddress(address)),
        Err(_) if is_domain(text.strip_prefix("*.").unwrap_or(text)) => {
            Ok(SanType::DnsName(text.try_into()?))
        }
        Err(_) => wrong(
            "invalid host: expected a host name or IP address without scheme or port; separate hosts with spaces",
        ),
    }
}

fn user_san(name: &str) -> Result<SanType, Failure> {
    Ok(match name.split_once('@') {
        Some((_, domain)) if is_domain(domain) => SanType::Rfc822Name(name.try_into()?),
        None if name.contains('.') && is_domain(name) => SanType::DnsName(name.try_into()?),
        _ => SanType::URI(format!("coracle:user:{name}").try_into()?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_san_type_depends_on_the_name() {
        let uri = |name| SanType::URI(format!("coracle:user:{name}").try_into().unwrap());
        for name in ["ann", "v1.2", "a+b.c", "a@b@c", "ann."] {
            assert_eq!(user_san(name).unwrap(), uri(name));
        }
        assert_eq!(user_san("ci.example").unwrap(), SanType::DnsName("ci.example".try_into().unwrap()));
        assert_eq!(
            user_san("a+b@c.example").unwrap(),
            SanType::Rfc822Name("a+b@c.example".try_into().unwrap())
        );
    }

    #[test]
    fn invalid_names_and_hosts_are_rejected() {
        for name in ["", "../a", "a/b", ".a", "a b", "é", "Nodes-CA", &"a".repeat(65)] {
            assert!(check_name(name).is_err(), "{name}");
        }
        for text in ["", "0.0.0.0", "::", "10.0.0.1:7070", "https://a", "a,b", "10.0.0.256", "*", "a..b"] {
            assert!(host_san(text).is_err(), "{text}");
        }
        for text in ["n1", "[::1]", "10.0.0.1", "*.peers.svc"] {
            assert!(host_san(text).is_ok(), "{text}");
        }
    }
}
