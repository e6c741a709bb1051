//! The certificates of `dev --tls`. The authorities stay with the data; all else is made anew at each start.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use coracle_client::{TlsOptions, quote};

use crate::cert::authority::{self, Authority, Side};
use crate::exit::Failure;

/// Its name in the directory of `dev`.
pub const FOLDER: &str = "dev-certs";
const USER: &str = "dev";
const DAYS: u32 = 365;

/// Their directory.
pub struct Certificates(PathBuf);

impl Certificates {
    pub fn make(data: &Path) -> Result<Self, Failure> {
        let dir = std::path::absolute(data.join(FOLDER))?;
        if !dir.exists() {
            authority::create(&dir, 10 * DAYS)?;
        }
        Authority::open(&dir, Side::Clients)?.issue(USER, &[], DAYS, true)?;
        Ok(Self(dir))
    }

    fn of(&self, name: &str) -> [PathBuf; 2] {
        ["pem", "key"].map(|ending| self.0.join(format!("{name}.{ending}")))
    }

    /// Make those of a node; answers its arguments of `serve`.
    pub fn for_node(&self, name: &str) -> Result<Vec<OsString>, Failure> {
        let hosts = ["127.0.0.1".to_owned(), "localhost".to_owned()];
        Authority::open(&self.0, Side::Nodes)?.issue(name, &hosts, DAYS, true)?;
        let ([pem, key], [_, nodes, nodes_list]) = (self.of(name), Side::Nodes.files(&self.0));
        let [_, clients, clients_list] = Side::Clients.files(&self.0);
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
        let [_, nodes, _] = Side::Nodes.files(&self.0);
        TlsOptions { ca_file: Some(nodes), ..TlsOptions::default() }
    }

    /// For `export` of a shell.
    pub fn variables(&self) -> String {
        let ([pem, key], [_, nodes, _]) = (self.of(USER), Side::Nodes.files(&self.0));
        let [nodes, pem, key] = [nodes, pem, key].map(|file| quote(&file.to_string_lossy()));
        format!("CORACLE_CACERT={nodes} CORACLE_CERT={pem} CORACLE_KEY={key}")
    }
}
