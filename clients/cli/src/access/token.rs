//! `token`: what programs say who they are with, and a new one for an administrator who has lost its own.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Subcommand;
use coracle_client::api::Span;
use coracle_client::api::auth::{Token as Shown, TokenConfig, is_misplaced};
use coracle_client::draw_token;

use super::token_file::TokenFile;
use super::{bare, deleted, names};
use crate::bytes_arg::readable;
use crate::connection::Connection;
use crate::exit::Failure;
use crate::input::STANDARD;

/// A node that runs looks for a request each second.
const RESCUE: Duration = Duration::from_secs(5);

#[derive(Debug, Subcommand)]
pub enum Token {
    /// Make a token, and print it: the only time that it is shown
    #[command(after_help = "Examples:\n  coracle token new ci --role readers --ttl 30d\n  \
                            coracle token new web-2027 --for web --save web.token")]
    New(New),
    /// A token, without its secret
    #[command(after_help = "Example:\n  coracle token show ci")]
    Show { name: String },
    /// List tokens
    #[command(visible_alias = "list", after_help = "Example:\n  coracle token ls")]
    Ls,
    /// End a token, and the waits and streams that have come by it
    #[command(visible_alias = "rm", alias = "delete", after_help = "Example:\n  coracle token revoke ci")]
    Revoke { name: String },
    /// Print a token that no cluster knows yet, for `serve --admin-token-file`
    #[command(after_help = "Example:\n  (umask 077; coracle token draw > admin.token)")]
    Draw,
    /// On a node's machine: replace the token `admin`, and close the cluster if it is open
    #[command(after_help = "Example:\n  sudo coracle token rescue --data /var/lib/coracle new.token\n\n\
                            Run it as the node's user or as root. A node that is stopped does it at its next start.")]
    Rescue {
        /// A new file for the token, or - for standard output
        #[arg(default_value = "admin.token")]
        file: PathBuf,
        /// The data directory of the node
        #[arg(long, env = "CORACLE_DATA", default_value = "./coracle-data", value_name = "DIR")]
        data: PathBuf,
    },
}

#[derive(Debug, clap::Args)]
pub struct New {
    name: String,
    /// A role of its own; repeat it for more
    #[arg(long = "role", value_name = "ROLE", required_unless_present = "of")]
    roles: Vec<String>,
    /// The user whose roles, limits and sessions it has
    #[arg(long = "for", value_name = "USER", conflicts_with = "roles")]
    of: Option<String>,
    /// How long it is good [default: 90d]
    #[arg(long, value_name = "DURATION")]
    ttl: Option<Span>,
    /// It never expires
    #[arg(long, conflicts_with = "ttl")]
    permanent: bool,
    /// End the token that has this name
    #[arg(long)]
    replace: bool,
    /// Write it to this new file, with mode 0600, and do not print it
    #[arg(long, value_name = "FILE")]
    save: Option<PathBuf>,
}

pub async fn run(connection: &Connection, token: Token) -> Result<(), Failure> {
    match token {
        Token::Show { name } | Token::Revoke { name } if is_misplaced(&name) => Err(Failure::Usage(
            "this is a token, not its name: `coracle whoami` with that token and `coracle token ls` tell the name".to_owned(),
        )),
        Token::New(new) => make(connection, new).await,
        Token::Show { name } => {
            let token = connection.client()?.auth().token(&name).await?;
            connection.output().item(&token, &fields(&token))
        }
        Token::Ls => {
            let (tokens, header) =
                (connection.client()?.auth().tokens().await?, ["TOKEN", "MADE", "EXPIRES", "USER", "ROLES"]);
            connection.output().list(&tokens, &header, |token| fields(token).map(|(_, value)| value).into())
        }
        Token::Revoke { name } => {
            deleted(connection, &connection.client()?.auth().revoke_token(&name).await?)
        }
        Token::Draw => crate::output::value(format!("{}\n", draw_token().0).as_bytes()),
        Token::Rescue { file, data } => {
            let data =
                coracle_server::config::path(data).map_err(|why| Failure::Usage(format!("--data: {why}")))?;
            rescue(&data, &file, connection.timeout.map_or(RESCUE, Span::as_duration)).await
        }
    }
}

async fn make(connection: &Connection, new: New) -> Result<(), Failure> {
    let New { name, roles, of, ttl, permanent, replace, save } = new;
    let auth = connection.client()?.auth();
    let file = save.as_deref().filter(|_| !connection.curl).map(TokenFile::drawn).transpose()?;
    let config =
        TokenConfig { roles, user: of, ttl, permanent, token: file.as_ref().map(|it| it.token.clone()) };
    let made =
        if replace { auth.replace_token(&name, &config).await } else { auth.new_token(&name, &config).await };
    let made = made.inspect_err(|error| file.iter().for_each(|file| file.discard_after(error)))?;
    if file.is_some() {
        return connection.output().item(&Shown { token: None, ..made.clone() }, &fields(&made));
    }
    let secret = ("secret", made.token.clone().unwrap_or_default().0);
    bare(connection).item(&made, &[&[secret], &fields(&made)[..]].concat())
}

async fn rescue(data: &Path, file: &Path, patience: Duration) -> Result<(), Failure> {
    let saved = (file != Path::new(STANDARD)).then(|| TokenFile::drawn(file)).transpose()?;
    let token = saved.as_ref().map_or_else(draw_token, |saved| saved.token.clone());
    if let Err(why) = coracle_server::rescue(data, &token) {
        saved.iter().for_each(TokenFile::discard);
        return Err(Failure::Other(why));
    }
    let shown = if saved.is_some() { file.display().to_string() } else { token.0 };
    crate::output::value(format!("{shown}\n").as_bytes())?;
    let end = Instant::now() + patience;
    while coracle_server::is_asked(data) {
        if Instant::now() >= end {
            say!(
                "coracle: the token is not good yet: it will be once this node runs and has a leader; its log says what it waits for. That ends whatever token is called admin by then, and closes the cluster: before you try another node, remove {}",
                data.join("ADMIN").display()
            );
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    say!(
        "coracle: the token is good, and the one that was called admin has ended: replace it where it is kept, as in admin.token"
    );
    Ok(())
}

fn fields(token: &Shown) -> [(&'static str, String); 5] {
    [
        ("token", readable(token.name.as_bytes())),
        ("made", token.made.to_string()),
        ("expires", token.expires.map_or("never".to_owned(), |end| end.to_string())),
        ("user", names(token.user.as_slice())),
        ("roles", names(&token.roles)),
    ]
}
