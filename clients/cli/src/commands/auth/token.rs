//! The `token` command, which manages the access tokens that programs authenticate with, and replaces a lost admin
//! token.

use std::collections::BTreeMap;
use std::fs::set_permissions;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Subcommand;
use coracle_client::api::Span;
use coracle_client::api::auth::{OwnTokenConfig, Rotation, TokenConfig, TokenInfo, is_misplaced};
use coracle_client::{Auth, Error, draw_token};

use super::token_file::TokenFile;
use super::{join_names, member_queries, print_deleted, token_output};
use crate::support::bytes_arg::readable;
use crate::support::connection::Connection;
use crate::support::credentials::CliCredentials;
use crate::support::exit::Failure;
use crate::support::input::STDIO_NAME;
use crate::support::token_expiry;

/// How long `token rescue` waits by default. A running node checks for a rescue request every second.
const RESCUE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Create a token and print its secret, which is shown only this once
    #[command(after_help = "Examples:\n  coracle token new ci --role readers --ttl 30d\n  \
                            coracle token new web-2027 --for web --save web.token\n  \
                            coracle token new laptop --own --user ann")]
    New(TokenNewArgs),
    /// Replace the secret of the token that this command uses; its name, roles and sessions are kept
    #[command(after_help = "Examples:\n  coracle token rotate --token-file ci.token\n  \
                            coracle token rotate --overlap 0s --save new.token\n\n\
                            A token file is updated in place, unless you give --save or --secret-file. A token from CORACLE_TOKEN is printed.\n\
                            The token's lifetime restarts only if one of its roles has the rule `write own-token`.")]
    Rotate {
        /// How long the old secret stays valid, so that other clients can switch [default: 1h]
        #[arg(long, value_name = "DURATION")]
        overlap: Option<Span>,
        /// New file for the secret, created with mode 0600
        #[arg(long, value_name = "FILE")]
        save: Option<PathBuf>,
        /// File with the new secret, from `token generate`; no file is written
        #[arg(long, value_name = "FILE", conflicts_with = "save")]
        secret_file: Option<PathBuf>,
    },
    /// Show a token, without its secret
    #[command(after_help = "Example:\n  coracle token show ci")]
    Show {
        /// Name of the token
        name: String,
    },
    /// List tokens
    #[command(visible_alias = "list", after_help = "Example:\n  coracle token ls")]
    Ls {
        /// List only the tokens that you created with `token new --own`
        #[arg(long)]
        own: bool,
    },
    /// Revoke a token, and end the waits and streams that use it
    #[command(
        visible_alias = "delete",
        visible_alias = "rm",
        after_help = "Example:\n  coracle token revoke ci"
    )]
    Revoke {
        /// Name of the token
        name: String,
        /// Revoke a token that you created with `token new --own`; needs no administrator
        #[arg(long)]
        own: bool,
    },
    /// Generate a token without contacting a cluster, for `serve --admin-token-file`
    #[command(
        visible_alias = "draw",
        after_help = "Example:\n  (umask 077; coracle token generate > admin.token)"
    )]
    Generate,
    /// Replace a lost `admin` token from a node's machine; also enables authentication if it is disabled
    #[command(after_help = "Example:\n  sudo coracle token rescue --data /var/lib/coracle new.token\n\n\
                            Run it as the node's user or as root. If the node is stopped, the token is replaced when it next starts.")]
    Rescue {
        /// New file to write the token to, or - for standard output
        #[arg(default_value = "admin.token")]
        file: PathBuf,
        /// Data directory of the node
        #[arg(long, env = "CORACLE_DATA", default_value = "./coracle-data", value_name = "DIR")]
        data: PathBuf,
    },
}

#[derive(Debug, clap::Args)]
pub struct TokenNewArgs {
    /// Name of the token
    name: String,
    /// Role to give the token; can be repeated
    #[arg(long = "role", value_name = "ROLE", required_unless_present_any = ["of", "own"])]
    roles: Vec<String>,
    /// User that the token acts as: it has that user's roles, limits and sessions
    #[arg(long = "for", value_name = "USER", conflicts_with = "roles")]
    of: Option<String>,
    /// Create the token USER.NAME for yourself; needs your password or a login, but no administrator
    #[arg(long, conflicts_with_all = ["roles", "of", "permanent", "replace"])]
    own: bool,
    /// Lifetime of the token [default: 90d]
    #[arg(long, value_name = "DURATION")]
    ttl: Option<Span>,
    /// Create a token that never expires
    #[arg(long, conflicts_with = "ttl")]
    permanent: bool,
    /// Revoke and replace an existing token with this name
    #[arg(long)]
    replace: bool,
    /// New file to write the secret to, with mode 0600, instead of printing it
    #[arg(long, value_name = "FILE")]
    save: Option<PathBuf>,
    /// File with the secret to use, from `token generate`; repeating the command then changes nothing
    #[arg(long, value_name = "FILE", conflicts_with = "save")]
    secret_file: Option<PathBuf>,
}

pub async fn run(connection: &Connection, token: TokenCommand) -> Result<(), Failure> {
    match token {
        TokenCommand::Show { name } | TokenCommand::Revoke { name, .. } if is_misplaced(&name) => Err(Failure::Usage(
            "expected a token's name, but got its secret; to find the name, run `coracle whoami` with that token, or `coracle token ls`".to_owned(),
        )),
        TokenCommand::New(new) => create(connection, new).await,
        TokenCommand::Show { name } => {
            let token = with_last_use(connection, async |auth| Ok(vec![auth.token_info(&name).await?])).await?.remove(0);
            let overlap = token.previous_expires.map(|end| ("old secret expires", end.to_string()));
            let fields: Vec<_> = fields(&token).into_iter().chain([last_use(&token)]).chain(overlap).collect();
            connection.output().item(&token, &fields)
        }
        TokenCommand::Rotate { overlap, save, secret_file } => {
            rotate(connection, overlap, save, secret_file.as_deref().map(TokenFile::read).transpose()?).await
        }
        TokenCommand::Ls { own } => {
            let list = async |auth: Auth| if own { auth.own_tokens().await } else { auth.list_tokens().await };
            let header = ["TOKEN", "CREATED", "EXPIRES", "USER", "ROLES", "LAST USED"];
            let row = |it: &TokenInfo| fields(it).into_iter().chain([last_use(it)]).map(|(_, value)| value).collect();
            connection.output().list(&with_last_use(connection, list).await?, &header, row)
        }
        TokenCommand::Revoke { name, own } => {
            let auth = connection.client()?.auth();
            let done = if own { auth.revoke_own_token(&name).await } else { auth.revoke_token(&name).await };
            print_deleted(connection, &done?)
        }
        TokenCommand::Generate => crate::support::output::value(format!("{}\n", draw_token().0).as_bytes()),
        TokenCommand::Rescue { file, data } => {
            let data =
                coracle_server::config::path(data).map_err(|why| Failure::Usage(format!("--data: {why}")))?;
            rescue(&data, &file, connection.timeout.map_or(RESCUE_TIMEOUT, Span::as_duration)).await
        }
    }
}

async fn create(connection: &Connection, new: TokenNewArgs) -> Result<(), Failure> {
    let TokenNewArgs { name, roles, of, own, ttl, permanent, replace, save, secret_file } = new;
    let auth = connection.client()?.auth();
    let file = save.as_deref().filter(|_| !connection.curl).map(TokenFile::generate).transpose()?;
    let file = file.or(secret_file.as_deref().map(TokenFile::read).transpose()?);
    let token = file.as_ref().map(|it| it.token.clone());

    let made = if own {
        let mut config = OwnTokenConfig::default();
        config.ttl = ttl;
        config.token = token;
        auth.create_own_token(&name, &config).await
    } else {
        let config = TokenConfig { roles, user: of, ttl, permanent, token };
        if replace {
            auth.recreate_token(&name, &config).await
        } else {
            auth.create_token(&name, &config).await
        }
    };

    let made = made.inspect_err(|error| file.iter().for_each(|file| file.discard_after(error)))?;
    print_new(connection, made, file.is_some())
}

fn print_new(connection: &Connection, mut token: TokenInfo, is_saved: bool) -> Result<(), Failure> {
    if is_saved {
        token.token = None;
        return connection.output().item(&token, &fields(&token));
    }
    let secret = ("secret", token.token.clone().unwrap_or_default().0);
    token_output(connection).item(&token, &[&[secret], &fields(&token)[..]].concat())
}

/// Rotates the token. The new secret is written to disk before the cluster sees it. To update a token file in place,
/// it is written to `FILE.new`, which replaces the file once the cluster has accepted it.
async fn rotate(
    connection: &Connection,
    overlap: Option<Span>,
    save: Option<PathBuf>,
    given: Option<TokenFile<'_>>,
) -> Result<(), Failure> {
    token_expiry::silence_expiry_warning();
    let auth = connection.client()?.auth();

    let mut rotation = Rotation::default();
    rotation.overlap = overlap;
    rotation.token = given.as_ref().map(|it| it.token.clone());
    if connection.curl {
        return Ok(auth.rotate_token(&rotation).await.map(drop)?);
    }

    let in_place = match (&connection.credentials, &save) {
        (CliCredentials::TokenFile(path), None) if given.is_none() => Some(path.canonicalize()?),
        _ => None,
    };
    let draft = in_place.as_ref().map(|path| path.with_added_extension("new"));
    let file = match (&draft, &save) {
        (Some(draft), _) => Some(TokenFile::read_or_generate(draft).inspect_err(|_| {
            report!("coracle: to rotate a token whose file is read-only, use --save or --secret-file");
        })?),
        (None, save) => save.as_deref().map(TokenFile::generate).transpose()?.or(given),
    };

    if let Some((path, draft)) = in_place.as_ref().zip(draft.as_ref()) {
        copy_owner_and_mode(path, draft, file.as_ref())?;
    }

    rotation.token = file.as_ref().map(|it| it.token.clone());
    let rotated = auth.rotate_token(&rotation).await;
    let rotated = rotated.inspect_err(|error| file.iter().for_each(|file| file.discard_after(error)))?;
    if let Some((path, draft)) = in_place.as_ref().zip(draft.as_ref()) {
        replace_token_file(path, draft)?;
    }

    report_expiry(connection, &rotated).await?;
    print_new(connection, rotated, file.is_some())
}

/// Gives `draft` the owner and mode of `path`. Discards `file` if they cannot be set.
fn copy_owner_and_mode(path: &Path, draft: &Path, file: Option<&TokenFile<'_>>) -> Result<(), Failure> {
    // The applications that read the file may run as another user.
    let old = path.metadata()?;
    let kept = chown(draft, Some(old.uid()), Some(old.gid()))
        .and_then(|()| set_permissions(draft, old.permissions()));
    if let Err(error) = kept {
        file.into_iter().for_each(TokenFile::discard);
        let path = path.display();
        return Err(Failure::Other(format!(
            "cannot keep the owner and mode of {path}: {error}; use --save FILE"
        )));
    }
    Ok(())
}

fn replace_token_file(path: &Path, draft: &Path) -> Result<(), Failure> {
    std::fs::rename(draft, path).map_err(|error| {
        let path = path.display();
        let draft = draft.display();
        Failure::Other(format!(
            "the token was rotated, but {path} cannot be replaced: {error}; the new secret is in {draft}"
        ))
    })
}

/// Reports when the old secret expires, and warns if the rotation has not extended the token's lifetime.
async fn report_expiry(connection: &Connection, rotated: &TokenInfo) -> Result<(), Failure> {
    if let Some(end) = rotated.previous_expires {
        report!("coracle: the old secret stays valid until {end}");
    }
    if let Some(end) = rotated.expires
        && let Some(secret) = &rotated.token
        && let Ok(me) = connection.client()?.with_token(secret)?.auth().caller_info().await
        && !me.allow.iter().any(|rule| matches!(&**rule, "write own-token" | "admin *"))
    {
        report!(
            "coracle: warning: the token still expires at {end}. Rotation restarts its lifetime only with the rule `write own-token`"
        );
    }
    Ok(())
}

/// Returns the tokens from `list`, each with its most recent use on any member.
async fn with_last_use(
    connection: &Connection,
    list: impl AsyncFn(Auth) -> Result<Vec<TokenInfo>, Error>,
) -> Result<Vec<TokenInfo>, Failure> {
    let mut tokens = list(connection.client()?.auth()).await?;
    let (lists, unreachable) = member_queries::query_all_members(connection, list).await?;
    for why in unreachable {
        report!("coracle: warning: the last use does not include {why}");
    }
    let mut by_name: BTreeMap<_, _> = tokens.iter_mut().map(|it| (&it.name, &mut it.last_used)).collect();
    for seen in lists.iter().flatten() {
        if let Some(last) = by_name.get_mut(&seen.name) {
            **last = seen.last_used.max(**last);
        }
    }
    Ok(tokens)
}

fn last_use(token: &TokenInfo) -> (&'static str, String) {
    ("last used", token.last_used.map_or("not seen".to_owned(), |time| time.to_string()))
}

async fn rescue(data: &Path, file: &Path, timeout: Duration) -> Result<(), Failure> {
    let saved = (file != Path::new(STDIO_NAME)).then(|| TokenFile::generate(file)).transpose()?;
    let token = saved.as_ref().map_or_else(draw_token, |saved| saved.token.clone());
    if let Err(why) = coracle_server::request_admin_token(data, &token) {
        saved.iter().for_each(TokenFile::discard);
        return Err(Failure::Other(why));
    }

    let token_text = if saved.is_some() { file.display().to_string() } else { token.0 };
    crate::support::output::value(format!("{token_text}\n").as_bytes())?;

    let end = Instant::now() + timeout;
    while coracle_server::is_admin_token_pending(data) {
        if Instant::now() >= end {
            report!(
                "coracle: the new token is not valid yet. It becomes valid once this node is running and has a leader; the node's log shows what it is waiting for. The node will then revoke whichever token is named admin and enable authentication, so before you try another node, remove {}",
                data.join("ADMIN").display()
            );
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }

    report!(
        "coracle: the new token is valid, and the previous admin token is revoked. Update its stored copies, such as admin.token"
    );
    Ok(())
}

fn fields(token: &TokenInfo) -> [(&'static str, String); 5] {
    [
        ("token", readable(token.name.as_bytes())),
        ("created", token.made.to_string()),
        ("expires", token.expires.map_or("never".to_owned(), |end| end.to_string())),
        ("user", join_names(token.user.as_slice())),
        ("roles", join_names(&token.roles)),
    ]
}
