//! Who a command says it is: a token, a file that holds one, or a user with a password. No secret is an argument.

use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use coracle_client::api::auth::{Secret, TOKEN_PREFIX, is_misplaced};
use coracle_client::api::{Code, Problem};
use coracle_client::{Builder, quote};

use crate::exit::Failure;
use crate::input::STANDARD;
use crate::password;

pub const TOKEN: &str = "CORACLE_TOKEN";
pub const TOKEN_FILE: &str = "CORACLE_TOKEN_FILE";
pub const USER: &str = "CORACLE_USER";
pub const PASSWORD_FILE: &str = "CORACLE_PASSWORD_FILE";
/// A node's own, for a command in its container.
const ADMIN_TOKEN_FILE: &str = "CORACLE_ADMIN_TOKEN_FILE";

#[derive(Debug, Clone, clap::Args)]
pub struct Flags {
    #[arg(long, global = true, value_name = "FILE")]
    #[arg(help = "File with a token [env: CORACLE_TOKEN_FILE; or the token itself in CORACLE_TOKEN]")]
    token_file: Option<PathBuf>,
    #[arg(id = "login_user", long = "user", global = true, value_name = "NAME")]
    #[arg(help = "Log in as this user, whose password is asked for [env: CORACLE_USER]")]
    user: Option<String>,
    #[arg(id = "login_password_file", long = "password-file", global = true, value_name = "FILE")]
    #[arg(
        help = "File with that password; - is the first line of standard input [env: CORACLE_PASSWORD_FILE]"
    )]
    password_file: Option<PathBuf>,
    /// What a proxy asks for. Scripts of before there were tokens of our own have it.
    #[arg(long, global = true, hide = true, value_name = "TOKEN", value_parser = |text: &str| Ok::<_, String>(Secret(text.to_owned())))]
    token: Option<Secret>,
}

#[derive(Debug, Clone, Default)]
pub enum Proof {
    #[default]
    Nothing,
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

/// A variable that is set, and not blank.
pub fn text(name: &str) -> Result<Option<String>, Failure> {
    let text = variable(name).map(OsString::into_string).transpose();
    text.map_err(|_| Failure::Usage(format!("{name} is not UTF-8")))
}

/// Messages repeat the name of a file.
pub fn check_is_no_token(file: &Path) -> Result<(), Failure> {
    if is_misplaced(&file.to_string_lossy()) {
        return Err(Failure::Usage(format!(
            "a token stands where the name of a file should: write it into a file, or say who you are by {TOKEN}"
        )));
    }
    Ok(())
}

/// Whether a file cannot be read a second time, by us or by a command that we run.
fn is_fleeting(file: &Path) -> bool {
    file == Path::new(STANDARD)
        || ["/dev/fd", "/dev/stdin"].iter().any(|it| file.starts_with(it))
        || file.metadata().is_ok_and(|it| !it.is_file())
}

impl Flags {
    /// A flag goes before the variables. `is_local`: nobody has named a node, so it is the one of this container.
    pub fn proof(&self, is_local: bool) -> Result<Proof, Failure> {
        let token = self.token.clone().filter(|token| !token.0.trim().is_empty());
        let proof = match (token, &self.token_file, &self.user) {
            (Some(token), None, None) if token.0.contains(TOKEN_PREFIX) => {
                return Err(Failure::Usage(format!(
                    "all users of this machine see an argument: give the token as {TOKEN} or by --token-file, and replace it if they may have"
                )));
            }
            (Some(token), None, None) => Proof::Token(token),
            (None, Some(file), None) => Proof::of_file(file)?,
            (None, None, Some(name)) => self.user(name)?,
            (None, None, None) => self.of_variables(is_local)?,
            _ => return Err(Failure::Usage("say who you are once: by --token-file or by --user".into())),
        };
        if self.password_file.is_some() && !matches!(proof, Proof::User { .. }) {
            return Err(Failure::Usage(
                "--password-file is that of --user; a password that is set comes from --new-password-file"
                    .into(),
            ));
        }
        Ok(proof)
    }

    fn of_variables(&self, is_local: bool) -> Result<Proof, Failure> {
        let own = variable(ADMIN_TOKEN_FILE).filter(|file| is_local && Path::new(file).is_file());
        Ok(match (text(TOKEN)?, text(USER)?, variable(TOKEN_FILE).or(own)) {
            (Some(token), ..) => Proof::Token(Secret(token)),
            (None, Some(name), _) => self.user(&name)?,
            (None, None, Some(file)) => Proof::of_file(file.as_ref())?,
            (None, None, None) => Proof::Nothing,
        })
    }

    fn user(&self, name: &str) -> Result<Proof, Failure> {
        // As curl and etcdctl take it.
        if name.is_empty() || (name.contains(':') && self.password_file.is_none()) {
            return Err(Failure::Usage(
                "--user takes a name alone: the password is asked for, or is in --password-file".into(),
            ));
        }
        let mut file = self.password_file.clone().or_else(|| variable(PASSWORD_FILE).map(PathBuf::from));
        let password =
            file.take_if(|file| is_fleeting(file)).map(|file| password::read(&file)).transpose()?;
        Ok(Proof::User {
            name: name.to_owned(),
            file,
            password: password.map(OnceLock::from).unwrap_or_default(),
        })
    }
}

impl Proof {
    fn of_file(file: &Path) -> Result<Self, Failure> {
        check_is_no_token(file)?;
        if !is_fleeting(file) {
            return Ok(Self::TokenFile(file.to_owned()));
        }
        let read = |file| File::open(file).and_then(Secret::read_token);
        let token = if file == Path::new(STANDARD) {
            password::line().and_then(|it| Secret::read_token(&it[..]))
        } else {
            read(file)
        };
        token
            .map(Self::Token)
            .map_err(|why| Failure::Usage(format!("no token in the file: {why} path={}", file.display())))
    }

    /// Whether it is meant for a closed cluster, and not for a proxy before an open one.
    pub fn is_of_the_cluster(&self) -> bool {
        match self {
            Self::Nothing => false,
            Self::Token(token) => token.0.contains(TOKEN_PREFIX),
            Self::TokenFile(_) | Self::User { .. } => true,
        }
    }

    /// The user and its password, which is asked for once.
    pub fn login(&self) -> Result<Option<(&str, &Secret)>, Failure> {
        let Self::User { name, file, password } = self else { return Ok(None) };
        if let Some(password) = password.get() {
            return Ok(Some((name, password)));
        }
        let read = match file {
            Some(file) => password::read(file)?,
            None => password::ask(&format!("Password of {name}"), "--password-file")?,
        };
        Ok(Some((name, password.get_or_init(|| read))))
    }

    pub fn give(&self, builder: Builder) -> Result<Builder, Failure> {
        Ok(match (self, self.login()?) {
            (Self::Token(token), _) => builder.bearer(&token.0),
            (Self::TokenFile(file), _) => builder.token_file(file),
            (Self::User { name, file: Some(file), .. }, _) => builder.password_file(name, file),
            (_, Some((name, password))) => builder.password(name, &password.0),
            _ => builder,
        })
    }

    /// The same for a command that we run: each variable, with its value if it has one. A password is never among them.
    pub fn variables(&self) -> [(&'static str, Option<OsString>); 4] {
        // The command may change its directory.
        let whole = |file: &PathBuf| std::path::absolute(file).ok().map(OsString::from);
        let (token, token_file, user, password_file) = match self {
            Self::Nothing => (None, None, None, None),
            Self::Token(token) => (Some(token.0.clone().into()), None, None, None),
            Self::TokenFile(file) => (None, whole(file), None, None),
            Self::User { name, file, .. } => (None, None, Some(name.into()), file.as_ref().and_then(whole)),
        };
        [(TOKEN, token), (TOKEN_FILE, token_file), (USER, user), (PASSWORD_FILE, password_file)]
    }

    /// The same as arguments of curl, without any secret.
    pub fn for_curl(&self) -> Option<String> {
        Some(match self {
            Self::Nothing => return None,
            // One that was typed for a proxy is on the screen already.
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

    /// What to do about a refusal that is for who we are.
    pub fn advice(&self, problem: &Problem) -> Option<String> {
        let missing = problem.extra.get("missing").and_then(|it| it.as_str());
        Some(match (problem.code, self, missing) {
            (Code::Unauthenticated, Self::Nothing, _) => {
                format!("say who you are: by {TOKEN}, --token-file FILE or --user NAME")
            }
            (Code::Unauthenticated, Self::User { .. }, _) => {
                "an administrator sets a password by `coracle user password NAME`".to_owned()
            }
            (Code::Unauthenticated, ..) => {
                let place = if let Self::TokenFile(file) = self {
                    file.display().to_string()
                } else {
                    TOKEN.to_owned()
                };
                format!(
                    "the token is that of {place}. An administrator makes another by `coracle token new`, and its own by `coracle token rescue`"
                )
            }
            (Code::PermissionDenied, _, Some("admin *")) => {
                "this needs an administrator. For your own tokens, use `coracle token rotate` or `coracle token new NAME --own`".to_owned()
            }
            (Code::PermissionDenied, _, Some(rule)) if rule.ends_with("/*") => format!(
                "`coracle whoami` shows your rules. A list or watch needs a prefix that lies within one, or else {}",
                quote(rule)
            ),
            (Code::PermissionDenied, _, Some(rule)) => format!(
                "`coracle whoami` shows your rules. An administrator allows this by `coracle role set ROLE --add {}`",
                quote(rule)
            ),
            (Code::PermissionDenied, ..) => "`coracle whoami` shows your rules".to_owned(),
            _ => return None,
        })
    }
}
