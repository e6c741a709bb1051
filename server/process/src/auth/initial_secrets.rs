//! Writes the files that a node needs to bootstrap a cluster with authentication enabled: the peer secret, the admin
//! token and the request to install it.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use coracle_app::auth::admin;
use coracle_host::Config;

use super::admin_token_request::{self, AdminTokenRequest, write_private};
use crate::bootstrap::data_dir::DataDirState;
use crate::token_file::read_token_file;

/// The name of the initial member that generates the token if no member was given one.
fn token_generator(config: &Config) -> &str {
    config.initial_cluster.0.iter().map(|member| member.name.as_str()).min().unwrap_or(&config.name)
}

/// Uses `--default-peer-secret-file` if no other peer authentication is set, and generates the file for a new or
/// restored single-node cluster. An existing cluster without the file is not changed.
pub fn resolve_peer_secret(data_dir: &DataDirState, config: &mut Config) -> Result<(), String> {
    let has_proof = config.peer_secret_file.is_some() || config.peer_tls_cert.is_some();
    let Some(file) = config.default_peer_secret_file.clone().filter(|_| !has_proof) else { return Ok(()) };
    if file.try_exists().is_ok_and(|is_there| !is_there) {
        if !data_dir.may_start_cluster(config) || config.peer_allow_plain {
            return Ok(());
        }

        let has_peers = matches!(data_dir, DataDirState::Initialized(it) if it.members.len() > 1);
        if has_peers || config.initial_cluster.0.len() > 1 {
            return Err(format!(
                "the initial members need a shared peer secret: create it with `coracle cert secret FILE`, and give it to each member as {} or with --peer-secret-file. To leave the peer port unauthenticated, pass --peer-allow-plain",
                file.display()
            ));
        }

        let secret = coracle_tls::Secret::draw().map_err(|error| error.0)?;
        create_data_dir(config, &file, "peer.secret")?;
        write_private(&file, &secret, None).map_err(|error| {
            format!("{}. Provide the peer secret in that file. To leave the peer port unauthenticated, pass --peer-allow-plain", write_error(&file, &error))
        })?;
        tracing::info!("generated a peer secret: each node that joins needs a copy of {}", file.display());
    }

    config.peer_secret_file = Some(file);
    Ok(())
}

/// Writes the request for the first admin token. This is the last step before a new data directory is initialized, and
/// it can be repeated, even with different settings.
pub fn write_bootstrap_request(
    data_dir: &DataDirState,
    config: &Config,
    is_bootstrapping: bool,
) -> Result<(), String> {
    let data = &config.data;
    let Some(file) = config.admin_token_file.as_deref().filter(|_| is_bootstrapping) else {
        if matches!(data_dir, DataDirState::New) {
            drop(fs::remove_file(data.join(admin_token_request::FILE)));
        }
        return Ok(());
    };

    let given = read_token_file(file)?;
    let generated = (given.is_none() && token_generator(config) == config.name).then(admin::generate_token);
    let digest = given.as_ref().or(generated.as_ref()).map(|token| *admin::digest(token));
    let before = AdminTokenRequest::read(data).ok().flatten();
    let is_drawn = generated.is_some() || before.is_some_and(|it| it.is_drawn && it.digest == digest);

    create_data_dir(config, file, "admin.token")?;
    AdminTokenRequest { is_bootstrap: true, digest, is_drawn }
        .write(data, None)
        .map_err(|error| write_error(data, &error))?;
    generated.map_or(Ok(()), |token| {
        write_private(file, &token.0, None).map_err(|error| write_error(file, &error))
    })
}

/// Creates the data directory. A `file` inside it must have the name `usual`, or the directory would not count as
/// empty.
fn create_data_dir(config: &Config, file: &Path, usual: &str) -> Result<(), String> {
    let data = &config.data;
    DirBuilder::new().recursive(true).mode(0o700).create(data).map_err(|error| write_error(data, &error))?;
    let folder = std::path::absolute(file).ok().and_then(|file| file.parent()?.canonicalize().ok());
    if folder.is_some() && folder == data.canonicalize().ok() && !file.ends_with(usual) {
        return Err(format!(
            "inside the data directory, this file must be named {usual} path={}",
            file.display()
        ));
    }
    Ok(())
}

fn write_error(path: &Path, error: &io::Error) -> String {
    format!("cannot write {}: {error}", path.display())
}
