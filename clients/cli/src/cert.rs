//! `cert`: certificates and the peer secret for a start, in files. No node is asked.

pub mod authority;
pub mod file;

use std::path::{Path, PathBuf};

use clap::Subcommand;
use coracle_tls::Secret;

use self::authority::{Authority, Side};
use self::file::Access;
use crate::exit::Failure;

#[derive(Debug, Subcommand)]
pub enum Cert {
    /// Make two authorities, one for nodes and one for clients, so that no client can speak as a node
    #[command(after_help = "Example:\n  coracle cert authority --dir certs")]
    Authority {
        #[command(flatten)]
        folder: Folder,
        /// How long they are valid
        #[arg(long, default_value_t = 3650, value_parser = days())]
        days: u32,
    },
    /// Make the certificate of a node, good for its clients and its peers
    #[command(
        visible_alias = "server",
        after_help = "Example:\n  coracle cert node n1 10.0.0.1 n1.example.com"
    )]
    Node {
        #[command(flatten)]
        made: Made,
        /// Every name and address by which clients and peers reach it
        #[arg(required = true, value_name = "HOST")]
        hosts: Vec<String>,
    },
    /// Make the certificate of a client, which names its user
    #[command(after_help = "Example:\n  coracle cert client ann --days 90")]
    Client(Made),
    /// Put a certificate on the revocation list of its authority
    #[command(after_help = "Examples:\n  coracle cert revoke ann\n  coracle cert revoke old/n1.pem")]
    Revoke {
        /// Its name, or its file
        certificate: String,
        #[command(flatten)]
        folder: Folder,
    },
    /// Make a secret for --peer-secret-file
    #[command(
        after_help = "Examples:\n  coracle cert secret peer.secret\n  coracle cert secret - >> peer.secret     a second one, to change it"
    )]
    Secret {
        /// A new file, or - for standard output
        file: PathBuf,
        /// Leave a file that is there, and end well
        #[arg(long)]
        keep: bool,
    },
}

#[derive(Debug, clap::Args)]
pub struct Folder {
    /// Where the authorities are, and the certificates go
    #[arg(long, default_value = "coracle-certs", value_name = "DIR")]
    dir: PathBuf,
}

#[derive(Debug, clap::Args)]
pub struct Made {
    /// The files are NAME.pem and NAME.key
    name: String,
    #[command(flatten)]
    folder: Folder,
    /// How long it is valid; not longer than its authority
    #[arg(long, default_value_t = 365, value_parser = days())]
    days: u32,
    /// Replace files of that name. The old certificate stays valid unless it was revoked before
    #[arg(long)]
    force: bool,
}

fn days() -> clap::builder::RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(1..=36_500)
}

impl Made {
    fn issue(&self, side: Side, hosts: &[String]) -> Result<(), Failure> {
        let (dir, name) = (&self.folder.dir, &self.name);
        let until = Authority::open(dir, side)?.issue(name, hosts, self.days, self.force)?;
        let [pem, key] = ["pem", "key"].map(|ending| shown(dir, name, ending));
        let [nodes, clients] = [Side::Nodes, Side::Clients].map(|side| shown(dir, side.name(), "pem"));
        let [nodes_list, clients_list] =
            [Side::Nodes, Side::Clients].map(|side| shown(dir, side.name(), "crl"));
        println!("{pem}\n{key}");
        say!("Valid until {until}. Use it so:");
        match side {
            Side::Nodes => say!(
                "  coracle serve --tls-cert {pem} --tls-key {key} \\\n    --tls-client-auth required --tls-client-ca {clients} --tls-client-crl {clients_list} \\\n    --peer-tls-cert {pem} --peer-tls-key {key} \\\n    --peer-tls-ca {nodes} --peer-tls-crl {nodes_list}"
            ),
            Side::Clients => {
                say!(
                    "  coracle --url https://HOST:7070 --cacert {nodes} --cert {pem} --key {key} cluster status"
                );
            }
        }
        Ok(())
    }
}

fn shown(dir: &Path, name: &str, ending: &str) -> String {
    dir.join(format!("{name}.{ending}")).display().to_string()
}

pub fn run(cert: Cert) -> Result<(), Failure> {
    match cert {
        Cert::Authority { folder, days } => {
            for file in authority::create(&folder.dir, days)? {
                println!("{}", file.display());
            }
            say!(
                "Keep the two keys away from the nodes. Next: `coracle cert node` and `coracle cert client`."
            );
        }
        Cert::Node { made, hosts } => made.issue(Side::Nodes, &hosts)?,
        Cert::Client(made) => made.issue(Side::Clients, &[])?,
        Cert::Revoke { certificate, folder } => {
            let named = folder.dir.join(format!("{certificate}.pem"));
            let is_file = !named.exists() && Path::new(&certificate).exists();
            let (side, list) =
                authority::revoke(&folder.dir, if is_file { certificate.as_ref() } else { &named })?;
            println!("{}", list.display());
            let flag = if side == Side::Nodes { "--peer-tls-crl" } else { "--tls-client-crl" };
            say!("It counts as revoked at each node that has this file as its {flag}.");
        }
        Cert::Secret { file, .. } if file == Path::new("-") => println!("{}", Secret::draw()?),
        Cert::Secret { file, keep: true } if file.exists() => {}
        Cert::Secret { file, .. } => {
            file::vacant([&file], "choose another; `coracle cert secret - >> FILE` adds a second secret")?;
            file::write(&file, &(Secret::draw()? + "\n"), Access::Owner, false)?;
            say!("Give each node a copy: coracle serve --peer-secret-file {}", file.display());
        }
    }
    Ok(())
}

impl From<coracle_tls::TlsError> for Failure {
    fn from(error: coracle_tls::TlsError) -> Self {
        Self::Other(error.0)
    }
}

impl From<rcgen::Error> for Failure {
    fn from(error: rcgen::Error) -> Self {
        Self::Other(format!("cannot make a certificate: {error}"))
    }
}
