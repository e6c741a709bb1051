//! The `user` command, which manages users: people and programs that authenticate with a password or a certificate.

use std::path::PathBuf;

use clap::Subcommand;
use coracle_client::Expect;
use coracle_client::api::auth::{LoginInfo, Secret, User as Shown, UserConfig, WEAK_PASSWORD};

use super::{deleted, names, own_password};
use crate::bytes_arg::readable;
use crate::connection::Connection;
use crate::exit::Failure;
use crate::password;
use crate::proof::Proof;

#[derive(Debug, Subcommand)]
pub enum User {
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
        password: NewPassword,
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
        password: NewPassword,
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
    #[command(visible_alias = "delete", after_help = "Example:\n  coracle user rm ann")]
    Rm {
        /// Name of the user
        name: String,
    },
}

#[derive(Debug, clap::Args)]
pub struct NewPassword {
    /// File that contains the new password; - reads a line from standard input
    #[arg(long, value_name = "FILE")]
    new_password_file: Option<PathBuf>,
    /// Set no password; the user can then authenticate only with a certificate or token
    #[arg(long, conflicts_with = "new_password_file")]
    no_password: bool,
}

impl NewPassword {
    fn of(&self, user: &str, connection: &Connection) -> Result<Secret, Failure> {
        match (self.no_password, connection.curl) {
            (true, _) => Ok(Secret::default()),
            (false, true) => Ok(Secret("shown".to_owned())),
            (false, false) => password::new(user, self.new_password_file.as_deref()).inspect(|password| {
                if password.0.chars().count() < WEAK_PASSWORD {
                    say!("coracle: warning: the password has fewer than {WEAK_PASSWORD} characters and is easy to guess");
                }
            }),
        }
    }
}

pub async fn run(connection: &Connection, user: User) -> Result<(), Failure> {
    let auth = connection.client()?.auth();
    let user = match user {
        User::Add { name, roles, password } => {
            let password = Some(password.of(&name, connection)?).filter(|it| !it.0.is_empty());
            auth.set_user(&name, &UserConfig { roles: Some(roles), password }, Expect::Absent).await?
        }
        User::Set { name, roles, .. } => {
            auth.set_user(&name, &UserConfig { roles: Some(roles), password: None }, Expect::Present).await?
        }
        User::Password { name, password } => {
            let own = if let Proof::User { name, .. } = &connection.proof { Some(name) } else { None };
            let name = name.as_ref().or(own);
            let name = name.ok_or_else(|| {
                Failure::Usage(
                    "no user given: specify NAME, or --user NAME to change your own password".into(),
                )
            })?;
            let new = password.of(name, connection)?;
            if Some(name) == own && !password.no_password {
                auth.change_password(name, &own_password(connection)?.1, &new).await?
            } else {
                auth.set_user(name, &UserConfig { roles: None, password: Some(new) }, Expect::Present).await?
            }
        }
        User::Show { name } => auth.user(&name).await?,
        User::Logins { name } => {
            let row = |it: &LoginInfo| vec![it.made.to_string(), it.expires.to_string()];
            return connection.output().list(&auth.logins(&name).await?, &["MADE", "EXPIRES"], row);
        }
        User::Ls => {
            let row = |user: &Shown| fields(user).map(|(_, value)| value).into();
            return connection.output().list(&auth.users().await?, &["USER", "PASSWORD", "ROLES"], row);
        }
        User::Rm { name } => return deleted(connection, &auth.delete_user(&name).await?),
    };
    connection.output().item(&user, &fields(&user))
}

fn fields(user: &Shown) -> [(&'static str, String); 3] {
    let password = if user.has_password { "yes" } else { "no" };
    [
        ("user", readable(user.name.as_bytes())),
        ("password", password.to_owned()),
        ("roles", names(&user.roles)),
    ]
}
