//! The `user` command, which manages users: people and programs that authenticate with a password or a certificate.

use std::path::PathBuf;

use clap::Subcommand;
use coracle_client::Expect;
use coracle_client::api::auth::{LoginInfo, Secret, User as UserInfo, UserConfig, WEAK_PASSWORD};

use super::{join_names, print_deleted, user_credentials};
use crate::support::bytes_arg::readable;
use crate::support::connection::Connection;
use crate::support::credentials::CliCredentials;
use crate::support::exit::Failure;
use crate::support::password;

#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Create a user; prompts for its password
    #[command(after_help = "Examples:\n  coracle user add ann --role deployers\n  \
                            coracle user add web.example.com --role readers --no-password      authenticates with a certificate")]
    Add {
        /// Name of the user
        name: String,
        /// Role to give the user; can be repeated
        #[arg(long = "role", value_name = "ROLE")]
        roles: Vec<String>,
        #[command(flatten)]
        password: NewPasswordArgs,
        /// Replace the roles and the password of an existing user, so that the command can be repeated
        #[arg(long)]
        replace: bool,
    },
    /// Replace a user's roles
    #[command(after_help = "Example:\n  coracle user set ann --role deployers --role readers")]
    Set {
        /// Name of the user
        name: String,
        /// Role to give the user; can be repeated
        #[arg(long = "role", value_name = "ROLE", required_unless_present = "no_roles")]
        roles: Vec<String>,
        /// Remove all roles from the user
        #[arg(long, conflicts_with = "roles")]
        no_roles: bool,
    },
    /// Change a password, which ends the user's logins and the tokens that it created for itself
    #[command(
        after_help = "Examples:\n  coracle user password --user ann       change your own password\n  \
                            coracle user password bob              change another user's, as an administrator"
    )]
    Password {
        /// User whose password to change [default: the user in --user]
        name: Option<String>,
        #[command(flatten)]
        password: NewPasswordArgs,
    },
    /// Show a user and its roles
    #[command(after_help = "Example:\n  coracle user show ann")]
    Show {
        /// Name of the user
        name: String,
    },
    /// List a user's logins
    #[command(after_help = "Example:\n  coracle user logins ann")]
    Logins {
        /// Name of the user
        name: String,
    },
    /// List users
    #[command(visible_alias = "list", after_help = "Example:\n  coracle user ls")]
    Ls,
    /// Delete a user and its tokens
    #[command(visible_alias = "rm", after_help = "Example:\n  coracle user delete ann")]
    Delete {
        /// Name of the user
        name: String,
    },
}

#[derive(Debug, clap::Args)]
pub struct NewPasswordArgs {
    /// File that contains the new password; - reads a line from standard input
    #[arg(long, value_name = "FILE")]
    new_password_file: Option<PathBuf>,
    /// Set no password; the user can then authenticate only with a certificate or token
    #[arg(long, conflicts_with = "new_password_file")]
    no_password: bool,
}

impl NewPasswordArgs {
    fn read(&self, user: &str, connection: &Connection) -> Result<Secret, Failure> {
        match (self.no_password, connection.curl) {
            (true, _) => Ok(Secret::default()),
            (false, true) => Ok(Secret("shown".to_owned())),
            (false, false) => password::read_new(user, self.new_password_file.as_deref()).inspect(|password| {
                if password.0.chars().count() < WEAK_PASSWORD {
                    report!("coracle: warning: the password has fewer than {WEAK_PASSWORD} characters and is easy to guess");
                }
            }),
        }
    }
}

pub async fn run(connection: &Connection, user: UserCommand) -> Result<(), Failure> {
    let auth = connection.client()?.auth();
    let user = match user {
        UserCommand::Add { name, roles, password, replace } => {
            let expect = if replace { Expect::Anything } else { Expect::Absent };
            let password = Some(password.read(&name, connection)?).filter(|it| replace || !it.0.is_empty());
            auth.set_user(&name, &UserConfig { roles: Some(roles), password }, expect).await?
        }
        UserCommand::Set { name, roles, .. } => {
            auth.set_user(&name, &UserConfig { roles: Some(roles), password: None }, Expect::Present).await?
        }
        UserCommand::Password { name, password } => {
            let own = if let CliCredentials::User { name, .. } = &connection.credentials {
                Some(name)
            } else {
                None
            };
            let name = name.as_ref().or(own);
            let name = name.ok_or_else(|| {
                Failure::Usage(
                    "no user given: specify NAME, or --user NAME to change your own password".into(),
                )
            })?;

            let new = password.read(name, connection)?;
            if Some(name) == own && !password.no_password {
                auth.change_password(name, &user_credentials(connection)?.1, &new).await?
            } else {
                auth.set_user(name, &UserConfig { roles: None, password: Some(new) }, Expect::Present).await?
            }
        }
        UserCommand::Show { name } => auth.user(&name).await?,
        UserCommand::Logins { name } => {
            let row = |it: &LoginInfo| vec![it.made.to_string(), it.expires.to_string()];
            return connection.output().list(&auth.logins(&name).await?, &["CREATED", "EXPIRES"], row);
        }
        UserCommand::Ls => {
            let row = |user: &UserInfo| fields(user).map(|(_, value)| value).into();
            return connection.output().list(&auth.users().await?, &["USER", "PASSWORD", "ROLES"], row);
        }
        UserCommand::Delete { name } => return print_deleted(connection, &auth.delete_user(&name).await?),
    };

    connection.output().item(&user, &fields(&user))
}

fn fields(user: &UserInfo) -> [(&'static str, String); 3] {
    let password = if user.has_password { "yes" } else { "no" };
    [
        ("user", readable(user.name.as_bytes())),
        ("password", password.to_owned()),
        ("roles", join_names(&user.roles)),
    ]
}
