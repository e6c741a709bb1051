//! Resolves a command's credentials: a token, a token file, or a user and password. Coracle's secrets are never
//! accepted as arguments, where other local users could see them.

use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use coracle_client::api::auth::{Secret, TOKEN_PREFIX};
use coracle_client::api::{ErrorCode, Problem};
use coracle_client::{Builder, quote};

use crate::support::exit::Failure;
use crate::support::input::{STDIO_NAME, reject_token_as_path};
use crate::support::password;

pub const TOKEN: &str = "CORACLE_TOKEN";
pub const TOKEN_FILE: &str = "CORACLE_TOKEN_FILE";
pub const USER: &str = "CORACLE_USER";
pub const PASSWORD_FILE: &str = "CORACLE_PASSWORD_FILE";
/// A node's admin token setting. Commands that run in the node's container fall back to it.
const ADMIN_TOKEN_FILE: &str = "CORACLE_ADMIN_TOKEN_FILE";

#[derive(Debug, Clone, clap::Args)]
pub struct CredentialArgs {
    #[arg(long, global = true, value_name = "FILE")]
    #[arg(
        help = "File that contains an access token [env: CORACLE_TOKEN_FILE; or the token itself in CORACLE_TOKEN]"
    )]
    token_file: Option<PathBuf>,
    #[arg(id = "login_user", long = "user", global = true, value_name = "NAME")]
    #[arg(help = "User to log in as; prompts for the password [env: CORACLE_USER]")]
    user: Option<String>,
    #[arg(id = "login_password_file", long = "password-file", global = true, value_name = "FILE")]
    #[arg(
        help = "File that contains the password of --user; - reads the first line of standard input [env: CORACLE_PASSWORD_FILE]"
    )]
    password_file: Option<PathBuf>,
    /// Bearer token for a proxy. Kept for scripts that predate Coracle's own access tokens.
    #[arg(long, global = true, hide = true, value_name = "TOKEN", value_parser = |text: &str| Ok::<_, String>(Secret(text.to_owned())))]
    token: Option<Secret>,
}

/// The credentials that a command authenticates with.
#[derive(Debug, Clone, Default)]
pub enum CliCredentials {
    #[default]
    Anonymous,
    Token(Secret),
    TokenFile(PathBuf),
    User {
        name: String,
        file: Option<PathBuf>,
        password: OnceLock<Secret>,
    },
}

fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.as_encoded_bytes().trim_ascii().is_empty())
}

/// Returns an environment variable, or `None` if it is unset or blank. Fails if it is not UTF-8.
pub fn env_text(name: &str) -> Result<Option<String>, Failure> {
    let text = variable(name).map(OsString::into_string).transpose();
    text.map_err(|_| Failure::Usage(format!("{name} is not UTF-8")))
}

/// Whether a file, such as a pipe, cannot be read a second time by this process or its children.
fn is_read_once(file: &Path) -> bool {
    file == Path::new(STDIO_NAME)
        || ["/dev/fd", "/dev/stdin"].iter().any(|it| file.starts_with(it))
        || file.metadata().is_ok_and(|it| !it.is_file())
}

impl CredentialArgs {
    /// Resolves the credentials. Flags take precedence over environment variables. `is_local` means that the URL is the
    /// default, so the node in this container is the target and its admin token file may be used.
    pub fn resolve(&self, is_local: bool) -> Result<CliCredentials, Failure> {
        let token = self.token.clone().filter(|token| !token.0.trim().is_empty());
        let proof = match (token, &self.token_file, &self.user) {
            (Some(token), None, None) if token.0.contains(TOKEN_PREFIX) => {
                return Err(Failure::Usage(format!(
                    "arguments are visible to all users of this machine: pass the token in {TOKEN} or with --token-file, and replace it if they may have seen it"
                )));
            }
            (Some(token), None, None) => CliCredentials::Token(token),
            (None, Some(file), None) => CliCredentials::from_token_file(file)?,
            (None, None, Some(name)) => self.user(name)?,
            (None, None, None) => self.resolve_from_env(is_local)?,
            _ => {
                return Err(Failure::Usage(
                    "conflicting credentials: use either --token-file or --user".into(),
                ));
            }
        };

        if self.password_file.is_some() && !matches!(proof, CliCredentials::User { .. }) {
            return Err(Failure::Usage(
                "--password-file requires --user; to set a new password, use --new-password-file".into(),
            ));
        }
        Ok(proof)
    }

    fn resolve_from_env(&self, is_local: bool) -> Result<CliCredentials, Failure> {
        let own = variable(ADMIN_TOKEN_FILE).filter(|file| is_local && Path::new(file).is_file());
        Ok(match (env_text(TOKEN)?, env_text(USER)?, variable(TOKEN_FILE).or(own)) {
            (Some(token), ..) => CliCredentials::Token(Secret(token)),
            (None, Some(name), _) => self.user(&name)?,
            (None, None, Some(file)) => CliCredentials::from_token_file(file.as_ref())?,
            (None, None, None) => CliCredentials::Anonymous,
        })
    }

    fn user(&self, name: &str) -> Result<CliCredentials, Failure> {
        // Reject NAME:PASSWORD, which curl and etcdctl accept.
        if name.is_empty() || (name.contains(':') && self.password_file.is_none()) {
            return Err(Failure::Usage(
                "--user takes only a name: enter the password at the prompt, or use --password-file".into(),
            ));
        }
        let mut file = self.password_file.clone().or_else(|| variable(PASSWORD_FILE).map(PathBuf::from));
        let password =
            file.take_if(|file| is_read_once(file)).map(|file| password::read(&file)).transpose()?;
        Ok(CliCredentials::User {
            name: name.to_owned(),
            file,
            password: password.map_or_default(OnceLock::from),
        })
    }
}

impl CliCredentials {
    fn from_token_file(file: &Path) -> Result<Self, Failure> {
        reject_token_as_path(file)?;
        if !is_read_once(file) {
            return Ok(Self::TokenFile(file.to_owned()));
        }
        let read = |file| File::open(file).and_then(Secret::read_token);
        let token = if file == Path::new(STDIO_NAME) {
            password::read_stdin_line().and_then(|it| Secret::read_token(&it[..]))
        } else {
            read(file)
        };
        token.map(Self::Token).map_err(|why| {
            Failure::Usage(format!("cannot read a token from the file: {why} path={}", file.display()))
        })
    }

    /// Whether these are credentials for Coracle itself, and not for a proxy in front of an unauthenticated cluster.
    pub fn is_for_cluster(&self) -> bool {
        match self {
            Self::Anonymous => false,
            Self::Token(token) => token.0.contains(TOKEN_PREFIX),
            Self::TokenFile(_) | Self::User { .. } => true,
        }
    }

    /// Returns the user name and password, if the credentials are a user's. The password is read or prompted for once.
    pub fn login(&self) -> Result<Option<(&str, &Secret)>, Failure> {
        let Self::User { name, file, password } = self else { return Ok(None) };
        if let Some(password) = password.get() {
            return Ok(Some((name, password)));
        }
        let read = match file {
            Some(file) => password::read(file)?,
            None => password::prompt(&format!("Password for {name}"), "--password-file")?,
        };
        Ok(Some((name, password.get_or_init(|| read))))
    }

    pub fn apply_to(&self, builder: Builder) -> Result<Builder, Failure> {
        Ok(match (self, self.login()?) {
            (Self::Token(token), _) => builder.bearer(&token.0),
            (Self::TokenFile(file), _) => builder.token_file(file),
            (Self::User { name, file: Some(file), .. }, _) => builder.password_file(name, file),
            (_, Some((name, password))) => builder.password(name, &password.0),
            _ => builder,
        })
    }

    /// The credentials as environment variables for a child command. `None` means that the variable must be removed.
    /// The password itself is never included.
    pub fn variables(&self) -> [(&'static str, Option<OsString>); 4] {
        // Use absolute paths, because the child may change its working directory.
        let whole = |file: &PathBuf| std::path::absolute(file).ok().map(OsString::from);
        let (token, token_file, user, password_file) = match self {
            Self::Anonymous => (None, None, None, None),
            Self::Token(token) => (Some(token.0.clone().into()), None, None, None),
            Self::TokenFile(file) => (None, whole(file), None, None),
            Self::User { name, file, .. } => (None, None, Some(name.into()), file.as_ref().and_then(whole)),
        };
        [(TOKEN, token), (TOKEN_FILE, token_file), (USER, user), (PASSWORD_FILE, password_file)]
    }

    /// The credentials as curl arguments, which refer to secrets without containing them.
    pub fn for_curl(&self) -> Option<String> {
        Some(match self {
            Self::Anonymous => return None,
            // A proxy token that was given with --token is already on the screen.
            Self::Token(token)
                if !token.0.contains(TOKEN_PREFIX) && variable(TOKEN).is_none_or(|set| *set != *token.0) =>
            {
                format!("-H {}", quote(&format!("authorization: Bearer {}", token.0)))
            }
            Self::Token(_) => format!(r#"-H "authorization: Bearer ${TOKEN}""#),
            Self::TokenFile(file) => {
                let file = quote(&std::path::absolute(file).ok()?.to_string_lossy());
                format!(r#"-H "authorization: Bearer $(LC_ALL=C tr -dc '[:graph:]' <{file})""#)
            }
            Self::User { name, .. } => format!("-u {}", quote(name)),
        })
    }

    /// Returns a hint on how to fix an authentication or permission error, or `None` for other errors.
    pub fn error_hint(&self, problem: &Problem) -> Option<String> {
        let missing = problem.extra.get("missing").and_then(|it| it.as_str());
        Some(match (problem.error_code(), self, missing) {
            (ErrorCode::Unauthenticated, Self::Anonymous, _) => {
                format!("provide credentials with {TOKEN}, --token-file FILE or --user NAME")
            }
            (ErrorCode::Unauthenticated, Self::User { .. }, _) => {
                "an administrator can reset the password with `coracle user password NAME`".to_owned()
            }
            (ErrorCode::Unauthenticated, ..) if problem.detail.contains("JWT") => {
                "see /docs/operations/jwt for what a node requires of a JWT".to_owned()
            }
            (ErrorCode::Unauthenticated, ..) => {
                let place = if let Self::TokenFile(file) = self {
                    file.display().to_string()
                } else {
                    TOKEN.to_owned()
                };
                format!(
                    "the token came from {place}. An administrator can create a new one with `coracle token new`, or replace the admin token with `coracle token rescue`"
                )
            }
            (ErrorCode::PermissionDenied, _, Some("admin *")) => {
                "this needs an administrator. For your own tokens, use `coracle token rotate` or `coracle token new NAME --own`".to_owned()
            }
            (ErrorCode::PermissionDenied, _, Some(rule)) if rule.ends_with("/*") => format!(
                "`coracle whoami` shows your rules. To list or watch, use a prefix that one of them covers, or ask for the rule {}",
                quote(rule)
            ),
            (ErrorCode::PermissionDenied, _, Some(rule)) => format!(
                "`coracle whoami` shows your rules. An administrator can allow this with `coracle role set ROLE --add {}`",
                quote(rule)
            ),
            (ErrorCode::PermissionDenied, ..) => "`coracle whoami` shows your rules".to_owned(),
            _ => return None,
        })
    }
}
