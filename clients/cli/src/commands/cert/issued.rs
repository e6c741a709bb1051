//! The record of issued certificates: a copy of each one in `DIR/issued`, so that it can be revoked after its file was
//! replaced or given away.
//!
//! Version 0.1.1 kept no record. Certificates that are still in `DIR` itself therefore count too, and are copied into
//! the record before any of them is replaced.

use std::fmt::Write as _;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use coracle_client::api::Instant;
use coracle_tls::{Facts, Revoked, certificates};
use serde::Serialize;

use super::ca_kind::{CaKind, now};
use crate::support::atomic_file::{self, FileMode, path_error};
use crate::support::exit::Failure;

const FOLDER: &str = "issued";
/// A marker file. It exists if the record was created together with the CAs, and so lists all their certificates.
const COMPLETE: &str = ".complete";

/// A certificate that one of the two CAs has signed.
#[derive(Debug, Serialize)]
pub struct IssuedCertificate {
    pub name: String,
    #[serde(rename = "kind")]
    pub side: CaKind,
    /// In hexadecimal, as `openssl x509 -serial` prints it.
    pub serial: String,
    pub expires: Instant,
    /// `valid`, `revoked` or `expired`.
    pub status: &'static str,
    pub file: String,
    #[serde(skip)]
    pub serial_bytes: Vec<u8>,
    #[serde(skip)]
    path: PathBuf,
}

impl IssuedCertificate {
    pub fn is_valid(&self) -> bool {
        self.status == "valid"
    }
}

/// Starts the record of new CAs.
pub fn create(dir: &Path) -> Result<(), Failure> {
    let text = "This folder has a copy of every certificate that the two CAs have issued.\n";
    atomic_file::write(&folder(dir)?.join(COMPLETE), text, FileMode::All, true)
}

pub fn is_complete(dir: &Path) -> bool {
    dir.join(FOLDER).join(COMPLETE).exists()
}

/// Adds a certificate to the record.
pub fn record(dir: &Path, name: &str, serial: &[u8], pem: &str) -> Result<(), Failure> {
    atomic_file::write(&folder(dir)?.join(format!("{name}.{}.pem", hex(serial))), pem, FileMode::All, true)
}

/// Adds the certificates of this CA that are in `dir` but not in the record.
pub fn adopt(dir: &Path, side: CaKind) -> Result<(), Failure> {
    for issued in signed_by(dir, side)?.iter().filter(|it| !it.path.starts_with(dir.join(FOLDER))) {
        // Only the certificate: the file may hold the private key too.
        let der = &certificates(&issued.path)?[0];
        record(dir, &issued.name, &issued.serial_bytes, &pem(der))?;
    }
    Ok(())
}

/// All known certificates, sorted by name and expiry.
pub fn list(dir: &Path) -> Result<Vec<IssuedCertificate>, Failure> {
    let sides: Vec<_> = CaKind::BOTH.into_iter().filter(|side| side.files(dir)[1].exists()).collect();
    if sides.is_empty() {
        return Err(path_error(
            dir,
            "no CA in this directory; create one with `coracle cert ca`, or specify its directory with --dir",
        ));
    }

    let mut all = Vec::new();
    for side in sides {
        let [_, ca, crl] = side.files(dir);
        let mut signed = signed_by(dir, side)?;
        if crl.exists() {
            let revoked = Revoked::read(&crl, &certificates(&ca)?)?;
            for issued in &mut signed {
                if revoked.entries().any(|(serial, _)| serial == issued.serial_bytes) {
                    issued.status = "revoked";
                }
            }
        }
        all.extend(signed);
    }

    all.sort_by(|a, b| (&a.name, a.expires, &a.serial).cmp(&(&b.name, b.expires, &b.serial)));
    Ok(all)
}

/// The certificates of one CA, each once, without regard to revocation.
fn signed_by(dir: &Path, side: CaKind) -> Result<Vec<IssuedCertificate>, Failure> {
    let ca = certificates(&side.files(dir)[1])?;
    let mut all = Vec::<IssuedCertificate>::new();
    let record = dir.join(FOLDER);

    for path in [pem_files(&record)?, pem_files(dir)?].concat() {
        let chain = match certificates(&path) {
            Ok(chain) => chain,
            // Skipping it would leave a certificate valid that the operator believes to be revoked.
            Err(error) if path.starts_with(&record) => return Err(error.into()),
            Err(_) => continue,
        };
        let Some(facts) = Facts::of(&chain[0]).filter(|facts| !facts.is_authority()) else { continue };

        let is_ours = ca.iter().filter_map(|one| Facts::of(one)).any(|ca| facts.names_as_issuer(&ca));
        let name = facts.common_name().filter(|name| !name.contains('/'));
        if let Some(name) = name.filter(|_| is_ours && all.iter().all(|it| it.serial_bytes != facts.serial)) {
            let until = *facts.valid.end();
            all.push(IssuedCertificate {
                name: name.to_owned(),
                side,
                serial: hex(facts.serial),
                expires: Instant::from_unix_ms(until * 1000),
                status: if until < now().as_secs() { "expired" } else { "valid" },
                file: path.display().to_string(),
                serial_bytes: facts.serial.to_vec(),
                path,
            });
        }
    }
    Ok(all)
}

fn pem_files(dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.and_then(Iterator::collect::<Result<Vec<_>, _>>),
    };
    let paths = entries.map_err(|error| path_error(dir, error))?.into_iter().map(|entry| entry.path());
    Ok(paths.filter(|path| path.extension().is_some_and(|it| it == "pem") && path.is_file()).collect())
}

fn folder(dir: &Path) -> Result<PathBuf, Failure> {
    let folder = dir.join(FOLDER);
    fs::create_dir_all(&folder).map_err(|error| path_error(&folder, error))?;
    Ok(folder)
}

fn hex(serial: &[u8]) -> String {
    serial.iter().skip_while(|byte| **byte == 0).fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02X}");
        text
    })
}

fn pem(der: &[u8]) -> String {
    use base64::Engine as _;
    let lines = der.chunks(48).map(|chunk| base64::engine::general_purpose::STANDARD.encode(chunk) + "\n");
    format!("-----BEGIN CERTIFICATE-----\n{}-----END CERTIFICATE-----\n", lines.collect::<String>())
}
