//! The `cert` command, which creates TLS certificates and the peer secret as local files. It never contacts a node.

pub mod ca;
pub mod ca_kind;
mod issued;

use std::path::{Path, PathBuf};

use clap::Subcommand;
use coracle_tls::Secret;

use self::ca::CertificateAuthority;
use self::ca_kind::CaKind;
use crate::support::atomic_file;
use crate::support::atomic_file::FileMode;
use crate::support::exit::Failure;
use crate::support::output::Output;

#[derive(Debug, Subcommand)]
pub enum CertCommand {
    /// Create two CAs, one for nodes and one for clients, so that a client cannot impersonate a node
    #[command(visible_alias = "authority", after_help = "Example:\n  coracle cert ca --dir certs")]
    Ca {
        #[command(flatten)]
        folder: CertDirArg,
        /// Validity period of the CAs, in days
        #[arg(long, default_value_t = 3650, value_parser = days_parser())]
        days: u32,
    },
    /// Issue a node certificate, valid for both client and peer connections
    #[command(
        visible_alias = "server",
        after_help = "Example:\n  coracle cert node n1 10.0.0.1 n1.example.com"
    )]
    Node {
        #[command(flatten)]
        made: CertIssueArgs,
        /// All host names and IP addresses at which clients and peers reach the node
        #[arg(required = true, value_name = "HOST")]
        hosts: Vec<String>,
    },
    /// Issue a client certificate, which identifies the user NAME
    #[command(after_help = "Example:\n  coracle cert client ann --days 90")]
    Client(CertIssueArgs),
    /// List the certificates that the two CAs have issued
    #[command(after_help = "Examples:\n  coracle cert ls\n  coracle cert ls ann")]
    Ls {
        /// Name of the certificates to list [default: all]
        name: Option<String>,
        #[command(flatten)]
        folder: CertDirArg,
    },
    /// Revoke all valid certificates with a name, or the one certificate in a file
    #[command(after_help = "Examples:\n  coracle cert revoke ann\n  coracle cert revoke old/n1.pem")]
    Revoke {
        /// Name of a client or node, or path of a certificate file
        certificate: String,
        #[command(flatten)]
        folder: CertDirArg,
    },
    /// Generate a secret for `serve --peer-secret-file`
    #[command(
        after_help = "Examples:\n  coracle cert secret peer.secret\n  coracle cert secret - >> peer.secret     add a second secret, to rotate it"
    )]
    Secret {
        /// New file to write the secret to, or - for standard output
        file: PathBuf,
        /// Keep the file and exit successfully if it already exists
        #[arg(long)]
        keep: bool,
    },
}

#[derive(Debug, clap::Args)]
pub struct CertDirArg {
    /// Directory that contains the CAs and the certificates
    #[arg(long, default_value = "coracle-certs", value_name = "DIR")]
    dir: PathBuf,
}

#[derive(Debug, clap::Args)]
pub struct CertIssueArgs {
    /// Name in the certificate; the files are NAME.pem and NAME.key
    name: String,
    #[command(flatten)]
    folder: CertDirArg,
    /// Validity period in days; the certificate never outlives its CA
    #[arg(long, default_value_t = 365, value_parser = days_parser())]
    days: u32,
    /// Overwrite existing files with this name. The old certificate stays valid until it expires or is revoked
    #[arg(long)]
    force: bool,
}

fn days_parser() -> clap::builder::RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(1..=36_500)
}

impl CertIssueArgs {
    fn issue(&self, side: CaKind, hosts: &[String]) -> Result<(), Failure> {
        let dir = &self.folder.dir;
        let name = &self.name;
        let until = CertificateAuthority::open(dir, side)?.issue(name, hosts, self.days, self.force)?;

        let [pem, key] = ["pem", "key"].map(|ending| display_path(dir, name, ending));
        let [nodes, clients] =
            [CaKind::Nodes, CaKind::Clients].map(|side| display_path(dir, side.name(), "pem"));
        let [nodes_list, clients_list] =
            [CaKind::Nodes, CaKind::Clients].map(|side| display_path(dir, side.name(), "crl"));
        println!("{pem}\n{key}");

        // The certificate is written, so a damaged revocation list must not fail the command.
        let all = issued::list(dir).unwrap_or_default();
        let valid = all.iter().filter(|it| it.name == *name && it.is_valid()).count();
        if valid > 1 {
            report!(
                "{valid} certificates named {name} are now valid. `coracle cert ls {name}` lists their files, and `coracle cert revoke FILE` revokes one."
            );
        }

        report!("Valid until {until}. Usage:");
        match side {
            CaKind::Nodes => report!(
                "  coracle serve --tls-cert {pem} --tls-key {key} \\\n    --tls-client-auth required --tls-client-ca {clients} --tls-client-crl {clients_list} \\\n    --peer-tls-cert {pem} --peer-tls-key {key} \\\n    --peer-tls-ca {nodes} --peer-tls-crl {nodes_list}"
            ),
            CaKind::Clients => {
                report!(
                    "  coracle --url https://HOST:7070 --cacert {nodes} --cert {pem} --key {key} cluster status"
                );
            }
        }
        Ok(())
    }
}

fn display_path(dir: &Path, name: &str, ending: &str) -> String {
    dir.join(format!("{name}.{ending}")).display().to_string()
}

fn revoke(dir: &Path, target: &str) -> Result<(), Failure> {
    let mut named = issued::list(dir)?;
    named.retain(|it| it.name == target);
    let serials = if named.is_empty() {
        let files = [dir.join(format!("{target}.pem")), target.into()];
        let Some(file) = files.iter().find(|file| file.exists()) else {
            warn_if_incomplete(dir);
            let reason = format!(
                "no certificate is named {target}, and there is no such file; `coracle cert ls` lists them"
            );
            return Err(atomic_file::path_error(dir, reason));
        };
        vec![ca::identify(dir, file)?]
    } else {
        // Include expired certificates: a node whose clock is behind still accepts them.
        named.iter().map(|it| (it.side, it.serial_bytes.clone())).collect()
    };

    for side in CaKind::BOTH {
        let serials: Vec<_> = serials.iter().filter(|it| it.0 == side).map(|it| it.1.clone()).collect();
        if serials.is_empty() {
            continue;
        }

        let added = CertificateAuthority::open(dir, side)?.revoke(&serials)?;
        println!("{}", display_path(dir, side.name(), "crl"));

        let plural = if added == 1 { "" } else { "s" };
        let earlier = match serials.len() - added {
            0 => String::new(),
            count => format!(" ({count} already revoked)"),
        };
        let flag = if side == CaKind::Nodes { "--peer-tls-crl" } else { "--tls-client-crl" };
        report!(
            "Revoked {added} certificate{plural}{earlier}. This takes effect on each node that has this file as its {flag}."
        );
    }

    if !named.is_empty() {
        warn_if_incomplete(dir);
    }
    Ok(())
}

fn warn_if_incomplete(dir: &Path) {
    if !issued::is_complete(dir) {
        report!(
            "coracle: warning: these CAs are older than their record of certificates. A certificate that version 0.1.1 issued is unknown if its file was replaced or moved; revoke it with `coracle cert revoke FILE`"
        );
    }
}

pub fn run(output: Output, cert: CertCommand) -> Result<(), Failure> {
    match cert {
        CertCommand::Ca { folder, days } => {
            for file in ca::create(&folder.dir, days)? {
                println!("{}", file.display());
            }
            report!(
                "Do not copy the two CA keys to the nodes. Next, run `coracle cert node` and `coracle cert client`."
            );
        }
        CertCommand::Node { made, hosts } => made.issue(CaKind::Nodes, &hosts)?,
        CertCommand::Client(made) => made.issue(CaKind::Clients, &[])?,
        CertCommand::Revoke { certificate, folder } => revoke(&folder.dir, &certificate)?,
        CertCommand::Ls { name, folder } => {
            let mut all = issued::list(&folder.dir)?;
            all.retain(|it| name.as_ref().is_none_or(|name| it.name == *name));
            output.list(&all, &["NAME", "KIND", "STATUS", "EXPIRES", "FILE"], |it| {
                let kind = if it.side == CaKind::Nodes { "node" } else { "client" };
                vec![
                    it.name.clone(),
                    kind.to_owned(),
                    it.status.to_owned(),
                    it.expires.to_string(),
                    it.file.clone(),
                ]
            })?;
            warn_if_incomplete(&folder.dir);
        }
        CertCommand::Secret { file, .. } if file == Path::new("-") => println!("{}", Secret::draw()?),
        CertCommand::Secret { file, keep: true } if file.exists() => {}
        CertCommand::Secret { file, .. } => {
            atomic_file::ensure_absent(
                [&file],
                "choose another file, or add a second secret with `coracle cert secret - >> FILE`",
            )?;
            atomic_file::write(&file, &(Secret::draw()? + "\n"), FileMode::Owner, false)?;
            report!(
                "Copy the file to each node, and start it with: coracle serve --peer-secret-file {}",
                file.display()
            );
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
        Self::Other(format!("cannot create the certificate: {error}"))
    }
}
