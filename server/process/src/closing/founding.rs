//! What a node writes before it founds a cluster that is closed from the start: peer secret, token, request.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use coracle_api::auth::{Secret, is_misplaced};
use coracle_app::access::admin;
use coracle_host::Config;

use super::request::{self, Request, write_private};
use crate::home::Home;

/// The founder that draws the token, if none was given one.
fn first(config: &Config) -> &str {
    config.initial_cluster.0.iter().map(|founder| founder.name.as_str()).min().unwrap_or(&config.name)
}

fn founds(home: &Home, config: &Config) -> bool {
    matches!(home, Home::New) && config.join.is_empty()
}

/// The token in a file, if there is such a file.
pub fn token_in(file: &Path) -> Result<Option<Secret>, String> {
    if is_misplaced(&file.to_string_lossy()) {
        return Err("a token stands where the name of its file should".to_owned());
    }
    match File::open(file).and_then(Secret::read_token) {
        Ok(token) if token.is_token() => Ok(Some(token)),
        Ok(_) => Err("it does not have the form of those that `coracle token draw` makes".to_owned()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error.to_string()),
    }
    .map_err(|why| format!("no token in the file: {why} path={}", file.display()))
}

/// Let `--default-peer-secret-file` count where it can. A cluster that is there without it stays as it is.
pub fn settle_peer_secret(home: &Home, config: &mut Config) -> Result<(), String> {
    let has_proof = config.peer_secret_file.is_some() || config.peer_tls_cert.is_some();
    let Some(file) = config.default_peer_secret_file.clone().filter(|_| !has_proof) else { return Ok(()) };
    if file.try_exists().is_ok_and(|is_there| !is_there) {
        if !founds(home, config) {
            return Ok(());
        }
        if config.initial_cluster.0.len() > 1 {
            return Err(format!(
                "the founders need one secret: make it by `coracle cert secret FILE`, and give it to each as {} or by --peer-secret-file. An empty --default-peer-secret-file leaves the port for peers open",
                file.display()
            ));
        }
        let secret = coracle_tls::Secret::draw().map_err(|error| error.0)?;
        make_room(config, &file, "peer.secret")?;
        write_private(&file, &secret, None).map_err(|error| unwritten(&file, &error))?;
        tracing::info!(
            "a secret for peers was drawn: each node that joins needs a copy of {}",
            file.display()
        );
    }
    config.peer_secret_file = Some(file);
    Ok(())
}

/// The last step before a new directory becomes a node's. It can be repeated, with other settings too.
pub fn leave_request(home: &Home, config: &Config) -> Result<(), String> {
    let data = &config.data;
    let Some(file) = config.admin_token_file.as_deref().filter(|_| founds(home, config)) else {
        if matches!(home, Home::New) {
            drop(fs::remove_file(data.join(request::FILE)));
        }
        return Ok(());
    };
    if config.hold_level {
        return Err("a new cluster cannot be closed with --hold-level: leave that out".to_owned());
    }
    let given = token_in(file)?;
    let drawn = (given.is_none() && first(config) == config.name).then(admin::draw);
    let digest = given.as_ref().or(drawn.as_ref()).map(|token| *admin::digest(token));
    let before = Request::read(data).ok().flatten();
    let is_drawn = drawn.is_some() || before.is_some_and(|it| it.is_drawn && it.digest == digest);
    make_room(config, file, "admin.token")?;
    Request { is_founding: true, digest, is_drawn }
        .write(data, None)
        .map_err(|error| unwritten(data, &error))?;
    drawn.map_or(Ok(()), |token| write_private(file, &token.0, None).map_err(|error| unwritten(file, &error)))
}

/// Make the data directory, which counts as empty only with files of the `usual` names.
fn make_room(config: &Config, file: &Path, usual: &str) -> Result<(), String> {
    let data = &config.data;
    DirBuilder::new().recursive(true).mode(0o700).create(data).map_err(|error| unwritten(data, &error))?;
    let folder = std::path::absolute(file).ok().and_then(|file| file.parent()?.canonicalize().ok());
    if folder.is_some() && folder == data.canonicalize().ok() && !file.ends_with(usual) {
        return Err(format!("within the data directory this file is called {usual} path={}", file.display()));
    }
    Ok(())
}

fn unwritten(path: &Path, error: &io::Error) -> String {
    format!("cannot write {}: {error}", path.display())
}
