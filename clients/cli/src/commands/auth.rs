//! The `init`, `whoami` and `auth` commands, which enable and disable authentication, log in and out, and check
//! permissions. The `role`, `user` and `token` commands are in submodules.

mod member_queries;
pub mod role;
pub mod token;
pub mod token_file;
pub mod user;

use std::path::PathBuf;

use clap::Subcommand;
use coracle_client::api::auth::{Secret, Status};
use coracle_client::api::{ErrorCode, Span};
use coracle_client::{Coracle, quote};
use serde_json::json;

use self::member_queries::ClusterDryRun;
use self::token_file::TokenFile;
use crate::support::bytes_arg::readable;
use crate::support::connection::Connection;
use crate::support::credentials::CliCredentials;
use crate::support::exit::{CONDITION_FAILED, Failure, UNAVAILABLE};
use crate::support::output::{Output, OutputFormat};

/// The name of the first administrator's role and token.
const ADMIN: &str = "admin";

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  coracle init --dry-run\n  coracle init\n  coracle init /etc/coracle/admin.token\n\n\
                        The token is written to the file, with mode 0600, before it is sent to the cluster. If the file exists, its \
                        token is reused, so it is safe to repeat the command."
)]
pub struct InitArgs {
    /// File to write the admin token to
    #[arg(default_value = "admin.token")]
    file: PathBuf,
    /// List the clients that would be rejected, and change nothing; exits with code 4 if there are any
    #[arg(long)]
    dry_run: bool,
    /// Time window of --dry-run: list only clients that were seen within it [default: since each node started]
    #[arg(long, value_name = "DURATION", requires = "dry_run")]
    since: Option<Span>,
}

#[derive(Debug, Subcommand)]
pub enum AuthCommand {
    /// Show whether authentication is enabled and, if not, which clients would be rejected
    #[command(after_help = "Example:\n  coracle auth status -o raw")]
    Status,
    /// Check whether a role, user or token has a permission; exits with code 4 if not
    #[command(after_help = "Example:\n  coracle auth check token:ci 'write locks/deploy'")]
    Check {
        /// Principal or role to check: role:NAME, user:NAME or token:NAME
        subject: String,
        /// Permission to check, written as a rule
        rule: String,
    },
    /// Disable authentication, so that every client has full access; roles, users and tokens are kept
    #[command(visible_alias = "open", after_help = "Example:\n  coracle auth disable")]
    Disable,
    /// Enable authentication on a cluster that has an administrator; `coracle init` creates the first one
    #[command(visible_alias = "close", after_help = "Example:\n  coracle auth enable")]
    Enable,
    /// Log in with the password of --user, and print a token that is valid for 12 hours by default
    #[command(after_help = "Example:\n  export CORACLE_TOKEN=$(coracle auth login --user ann)")]
    Login,
    /// Log out, which revokes the token from `auth login`
    #[command(after_help = "Example:\n  coracle auth logout; unset CORACLE_TOKEN")]
    Logout,
}

pub async fn init(connection: &Connection, init: InitArgs) -> Result<(), Failure> {
    if init.dry_run {
        return dry_run(connection, init.since).await;
    }

    let client = connection.anonymous().client()?;
    if connection.curl {
        report!("coracle: generate the token first, and save it: TOKEN=$(coracle token generate)");
        return Ok(client.auth().initialize(&Secret("shown".to_owned())).await.map(drop)?);
    }

    let file = TokenFile::read_or_generate(&init.file)?;
    let is_repeated =
        file.is_reused() && client.with_token(&file.token)?.auth().status().await.is_ok_and(|it| it.closed);
    if let Err(error) = client.auth().initialize(&file.token).await {
        file.discard_after(&error);
        if !matches!(error.error_code(), Some(ErrorCode::Unauthenticated | ErrorCode::PermissionDenied)) {
            return Err(error.into());
        }
        let text = "authentication is already enabled, with a different admin token. If that token is lost, run `coracle token rescue` on a node";
        return Err(Failure::Coded(CONDITION_FAILED, text.to_owned()));
    }

    let path = std::path::absolute(&init.file)?.display().to_string();
    report!(
        "coracle: authentication is enabled. To act as the administrator: export CORACLE_TOKEN_FILE={}",
        quote(&path)
    );

    let others = other_principals(&client.with_token(&file.token)?).await?;
    if !is_repeated && !others.is_empty() {
        report!(
            "coracle: warning: while authentication was disabled, any client could have created these or changed their roles, so review them: {}",
            join_names(&others)
        );
    }

    let fields = [("token file", path.clone()), ("other principals", join_names(&others))];
    connection.output().item(&json!({"closed": true, "token_file": path, "others": others}), &fields)
}

async fn dry_run(connection: &Connection, since: Option<Span>) -> Result<(), Failure> {
    if connection.curl {
        report!("coracle: send this request to every member");
        return Ok(connection.client()?.auth().dry_run().await.map(drop)?);
    }

    let is_enabled = match connection.client()?.auth().status().await {
        Err(error) if error.error_code() == Some(ErrorCode::Unauthenticated) => true,
        status => status?.closed,
    };
    if is_enabled {
        let text = "authentication is already enabled; the audit log lists the requests that are rejected";
        return Err(Failure::Coded(CONDITION_FAILED, text.to_owned()));
    }

    let report = ClusterDryRun::collect(connection, since).await?;
    if !report.active && report.unreachable.is_empty() {
        let text = "no role exists, so every client would be rejected. The dry run starts when you create the first role with `coracle role set`";
        return Err(Failure::Coded(CONDITION_FAILED, text.to_owned()));
    }

    let count = ("clients", report.would_reject.len().to_string());
    connection.output().item(&report, &[vec![count], report.fields()].concat())?;
    match (report.would_reject.is_empty(), report.unreachable.is_empty()) {
        (false, _) => Err(Failure::Exit(CONDITION_FAILED)),
        (_, false) => Err(Failure::Exit(UNAVAILABLE)),
        _ => Ok(()),
    }
}

/// Lists all users and all tokens except the admin token, as `user:NAME` and `token:NAME`.
async fn other_principals(client: &Coracle) -> Result<Vec<String>, Failure> {
    let users = client.auth().users().await?.into_iter().map(|user| format!("user:{}", user.name));
    let tokens = client.auth().list_tokens().await?.into_iter().filter(|token| token.name != ADMIN);
    Ok(users.chain(tokens.map(|token| format!("token:{}", token.name))).collect())
}

pub async fn whoami(connection: &Connection) -> Result<(), Failure> {
    let me = connection.client()?.auth().caller_info().await?;
    let mut fields = vec![("principal", readable(me.principal.as_bytes())), auth_field(me.closed)];
    fields.extend(me.token_name.as_ref().map(|name| ("token", readable(name.as_bytes()))));
    let never = me.token_name.as_ref().map(|_| "never".to_owned());
    fields.extend(me.expires.map(|end| end.to_string()).or(never).map(|end| ("expires", end)));
    fields.push(("roles", join_names(&me.roles)));
    fields.extend(me.allow.iter().map(|rule| ("allow", readable(rule.as_bytes()))));
    connection.output().item(&me, &fields)
}

pub async fn run(connection: &Connection, auth: AuthCommand) -> Result<(), Failure> {
    let print_status = |status: Status| {
        let output = connection.output();
        let field = match output.format() {
            // Scripts compare the raw output with these two words.
            OutputFormat::Raw => ("", if status.closed { "closed" } else { "open" }.to_owned()),
            _ => auth_field(status.closed),
        };
        output.item(&status, &[field])
    };

    match auth {
        AuthCommand::Status => {
            let auth = connection.client()?.auth();
            let status = auth.status().await?;
            let is_brief =
                status.closed || connection.output().format_or(OutputFormat::Json) == OutputFormat::Raw;
            if is_brief || !auth.dry_run().await.is_ok_and(|it| it.active) {
                return print_status(status);
            }

            let report = ClusterDryRun::collect(connection, None).await?;
            let fields = [vec![auth_field(false)], report.fields()].concat();
            connection.output().item(&json!({"closed": false, "dry_run": report}), &fields)
        }
        AuthCommand::Check { subject, rule } => {
            let check = connection.client()?.auth().check(&subject, &rule).await?;
            let mut fields = vec![("allowed", check.allowed.to_string())];
            fields.extend(check.expired.then(|| ("reason", "the token has expired".to_owned())));
            fields.extend(check.missing.iter().map(|rule| ("missing", readable(rule.as_bytes()))));
            connection.output().item(&check, &fields)?;
            if check.allowed { Ok(()) } else { Err(Failure::Exit(CONDITION_FAILED)) }
        }
        AuthCommand::Disable => print_status(connection.client()?.auth().set_closed(false).await?),
        AuthCommand::Enable => print_status(connection.client()?.auth().set_closed(true).await?),
        AuthCommand::Login => {
            let (user, password) = user_credentials(connection)?;
            let login = connection.anonymous().client()?.auth().login(&user, &password).await?;
            let fields = [("token", login.token.0.clone()), ("valid for", login.valid_for.to_string())];
            token_output(connection).item(&login, &fields)
        }
        AuthCommand::Logout => print_deleted(connection, &connection.client()?.auth().logout().await?),
    }
}

fn auth_field(is_enabled: bool) -> (&'static str, String) {
    let state = if is_enabled { "enabled" } else { "disabled: every client has full access" };
    ("authentication", state.to_owned())
}

/// Returns the name and password of `--user`. With `--curl` the password is a placeholder, and there is no prompt.
fn user_credentials(connection: &Connection) -> Result<(String, Secret), Failure> {
    if let CliCredentials::User { name, .. } = &connection.credentials
        && connection.curl
    {
        return Ok((name.clone(), Secret("shown".to_owned())));
    }
    let login = connection
        .credentials
        .login()?
        .ok_or_else(|| Failure::Usage("no user given: specify --user NAME".into()))?;
    Ok((login.0.to_owned(), login.1.clone()))
}

/// The output for commands that print a token. It defaults to `raw`, because tokens are usually captured with `$(…)`.
fn token_output(connection: &Connection) -> Output {
    Output::new(Some(connection.output().format_or(OutputFormat::Raw)))
}

fn join_names(names: &[String]) -> String {
    readable(names.join(", ").as_bytes())
}

fn print_deleted(connection: &Connection, deleted: &coracle_client::api::Deleted) -> Result<(), Failure> {
    connection.output().item(deleted, &[("deleted", deleted.deleted.to_string())])
}
