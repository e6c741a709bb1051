//! Generates the certificates of `dev --tls`. The CAs are kept with the data; node and client certificates are
//! reissued at every start.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use coracle_client::{TlsOptions, quote};

use crate::commands::cert::ca::{self, CertificateAuthority};
use crate::commands::cert::ca_kind::CaKind;
use crate::support::exit::Failure;

/// The name of the certificate directory inside the data directory of `dev`.
pub const FOLDER: &str = "dev-certs";
const USER: &str = "dev";
const DAYS: u32 = 365;

/// The absolute path of the certificate directory.
pub struct DevCertificates(PathBuf);

impl DevCertificates {
    pub fn generate(data: &Path) -> Result<Self, Failure> {
        let dir = std::path::absolute(data.join(FOLDER))?;
        if !dir.exists() {
            ca::create(&dir, 10 * DAYS)?;
        }
        CertificateAuthority::open(&dir, CaKind::Clients)?.issue(USER, &[], DAYS, true)?;
        Ok(Self(dir))
    }

    fn files(&self, name: &str) -> [PathBuf; 2] {
        ["pem", "key"].map(|ending| self.0.join(format!("{name}.{ending}")))
    }

    /// Issues a node's certificate, and returns the node's TLS arguments for `serve`.
    pub fn for_node(&self, name: &str) -> Result<Vec<OsString>, Failure> {
        let hosts = ["127.0.0.1".to_owned(), "localhost".to_owned()];
        CertificateAuthority::open(&self.0, CaKind::Nodes)?.issue(name, &hosts, DAYS, true)?;
        let [pem, key] = self.files(name);
        let [_, nodes, nodes_list] = CaKind::Nodes.files(&self.0);
        let [_, clients, clients_list] = CaKind::Clients.files(&self.0);
        let files = [
            ("--tls-cert", &pem),
            ("--tls-key", &key),
            ("--tls-client-ca", &clients),
            ("--tls-client-crl", &clients_list),
            ("--peer-tls-cert", &pem),
            ("--peer-tls-key", &key),
            ("--peer-tls-ca", &nodes),
            ("--peer-tls-crl", &nodes_list),
        ];
        let files = files.into_iter().flat_map(|(flag, file)| [flag.into(), file.into()]);
        Ok(files.chain(["--tls-client-auth".into(), "optional".into()]).collect())
    }

    pub fn client(&self) -> TlsOptions {
        let [_, nodes, _] = CaKind::Nodes.files(&self.0);
        TlsOptions { ca_file: Some(nodes), ..TlsOptions::default() }
    }

    /// The client's TLS environment variables, formatted for a shell's `export`.
    pub fn variables(&self) -> String {
        let [pem, key] = self.files(USER);
        let [_, nodes, _] = CaKind::Nodes.files(&self.0);
        let [nodes, pem, key] = [nodes, pem, key].map(|file| quote(&file.to_string_lossy()));
        format!("CORACLE_CACERT={nodes} CORACLE_CERT={pem} CORACLE_KEY={key}")
    }
}
