//! `init`, `whoami` and `auth`: close a cluster and open it again, log in and out. Below: `role`, `user`, `token`.

pub mod role;
pub mod token;
mod token_file;
pub mod user;

use std::path::PathBuf;

use clap::Subcommand;
use coracle_client::api::Code;
use coracle_client::api::auth::{Secret, Status};
use coracle_client::{Coracle, quote};
use serde_json::json;

use self::token_file::TokenFile;
use crate::bytes_arg::readable;
use crate::connection::Connection;
use crate::exit::{Failure, REFUSED};
use crate::output::{Format, Output};
use crate::proof::Proof;

/// The name of the first administrator's role and token.
const ADMIN: &str = "admin";

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  coracle init\n  coracle init /etc/coracle/admin.token\n\n\
                        The token is written first, with mode 0600. If the file is there, its token is taken: so the command can be repeated.")]
pub struct Init {
    /// Where the administrator's token goes
    #[arg(default_value = "admin.token")]
    file: PathBuf,
}

#[derive(Debug, Subcommand)]
pub enum Auth {
    /// Whether the cluster is closed
    #[command(after_help = "Example:\n  coracle auth status -o raw")]
    Status,
    /// Let everybody do everything; roles, users and tokens stay
    #[command(after_help = "Example:\n  coracle auth open")]
    Open,
    /// Close a cluster that has an administrator; `coracle init` makes the first
    #[command(after_help = "Example:\n  coracle auth close")]
    Close,
    /// Print a token of 12 hours for the password of --user
    #[command(after_help = "Example:\n  export CORACLE_TOKEN=$(coracle auth login --user ann)")]
    Login,
    /// End the token of a login
    #[command(after_help = "Example:\n  coracle auth logout; unset CORACLE_TOKEN")]
    Logout,
}

pub async fn init(connection: &Connection, init: Init) -> Result<(), Failure> {
    let client = connection.nameless().client()?;
    if connection.curl {
        say!("coracle: draw the token first, and keep it: TOKEN=$(coracle token draw)");
        return Ok(client.auth().init(&Secret("shown".to_owned())).await.map(drop)?);
    }
    let file = TokenFile::found_or_drawn(&init.file)?;
    if let Err(error) = client.auth().init(&file.token).await {
        file.discard_after(&error);
        if !matches!(error.code(), Some(Code::Unauthenticated | Code::PermissionDenied)) {
            return Err(error.into());
        }
        let text = "the cluster is closed already, with another token. If that is lost: `coracle token rescue` on a node";
        return Err(Failure::Coded(REFUSED, text.to_owned()));
    }
    let path = std::path::absolute(&init.file)?.display().to_string();
    say!(
        "coracle: the cluster is closed. To be its administrator: export CORACLE_TOKEN_FILE={}",
        quote(&path)
    );
    let others = others(&client.with_token(&file.token)?).await?;
    let fields = [("token file", path.clone()), ("also let in", names(&others))];
    connection.output().item(&json!({"closed": true, "token_file": path, "others": others}), &fields)
}

/// Those that are let in beside the administrator, with a warning: anybody may have made them.
async fn others(client: &Coracle) -> Result<Vec<String>, Failure> {
    let users = client.auth().users().await?.into_iter().map(|user| format!("user:{}", user.name));
    let tokens = client.auth().tokens().await?.into_iter().filter(|token| token.name != ADMIN);
    let others: Vec<_> = users.chain(tokens.map(|token| format!("token:{}", token.name))).collect();
    if !others.is_empty() {
        say!(
            "coracle: warning: these are let in, too, and while the cluster was open anybody could make them or change their roles: {}",
            names(&others)
        );
    }
    Ok(others)
}

pub async fn whoami(connection: &Connection) -> Result<(), Failure> {
    let me = connection.client()?.auth().me().await?;
    let cluster = if me.closed { "closed" } else { "open: everybody may do everything" };
    let mut fields = vec![
        ("principal", readable(me.principal.as_bytes())),
        ("cluster", cluster.to_owned()),
        ("roles", names(&me.roles)),
    ];
    fields.extend(me.allow.iter().map(|rule| ("allow", readable(rule.as_bytes()))));
    connection.output().item(&me, &fields)
}

pub async fn run(connection: &Connection, auth: Auth) -> Result<(), Failure> {
    let shown = |status: Status| {
        connection
            .output()
            .item(&status, &[("cluster", if status.closed { "closed" } else { "open" }.to_owned())])
    };
    match auth {
        Auth::Status => shown(connection.client()?.auth().status().await?),
        Auth::Open => shown(connection.client()?.auth().set_closed(false).await?),
        Auth::Close => shown(connection.client()?.auth().set_closed(true).await?),
        Auth::Login => {
            let (user, password) = own_password(connection)?;
            let login = connection.nameless().client()?.auth().login(&user, &password).await?;
            let fields = [("token", login.token.0.clone()), ("valid for", login.valid_for.to_string())];
            bare(connection).item(&login, &fields)
        }
        Auth::Logout => deleted(connection, &connection.client()?.auth().logout().await?),
    }
}

/// The user of the connection, and its password. One that is only to be shown is not asked for.
fn own_password(connection: &Connection) -> Result<(String, Secret), Failure> {
    if let (Proof::User { name, .. }, true) = (&connection.proof, connection.curl) {
        return Ok((name.clone(), Secret("shown".to_owned())));
    }
    let login = connection.proof.login()?.ok_or_else(|| Failure::Usage("say whose: --user NAME".into()))?;
    Ok((login.0.to_owned(), login.1.clone()))
}

/// A token is printed alone unless another form is asked for: `$(…)` is its usual place.
fn bare(connection: &Connection) -> Output {
    Output::new(Some(connection.output().format_or(Format::Raw)))
}

fn names(names: &[String]) -> String {
    readable(names.join(", ").as_bytes())
}

fn deleted(connection: &Connection, deleted: &coracle_client::api::Deleted) -> Result<(), Failure> {
    connection.output().item(deleted, &[("deleted", deleted.deleted.to_string())])
}
