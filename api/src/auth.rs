//! Request and response bodies for authentication and authorization: roles, users and access tokens.

pub(crate) mod inspect;
pub(crate) mod roles;
pub(crate) mod tokens;
mod txn;

use std::io::{self, Read};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};

pub use self::inspect::{CallerInfo, Check, DryRun, Rejection, RoleDeleted, RoleInfo, Rule};
pub use self::roles::RoleSpec;
pub use self::tokens::{LoginInfo, OwnTokenConfig, Rotation, TOKEN_EXPIRES, TokenInfo};
pub use self::txn::{AuthTxn, AuthTxnResult};
use crate::Span;

/// A password or access token. It is redacted in debug output.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct Secret(pub String);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret")
    }
}

/// The prefix of every access token. It lets people and secret scanners recognize a leaked token.
pub const TOKEN_PREFIX: &str = "cor_";

/// A password with fewer characters is accepted by default, but causes a warning.
pub const WEAK_PASSWORD: usize = 8;

/// Returns whether `text`, which should be a name or path, is an access token. Callers reject such an argument without
/// echoing it.
#[must_use]
#[doc(alias = "looks like a token")]
pub fn is_misplaced(text: &str) -> bool {
    Secret(text.trim().to_owned()).is_token()
}

impl Secret {
    /// Builds an access token from 32 random bytes.
    #[must_use]
    pub fn token(random: [u8; 32]) -> Self {
        Self(format!("{TOKEN_PREFIX}{}", URL_SAFE_NO_PAD.encode(random)))
    }

    /// Reads a secret from a one-line file, ignoring a byte-order mark, line endings and blank lines.
    ///
    /// # Errors
    /// Fails if the file cannot be read, exceeds 16 KiB, or is not exactly one line of UTF-8. The error never quotes
    /// the contents.
    pub fn read(file: impl Read) -> io::Result<Self> {
        const BYTES: usize = 16 * 1024;
        let mut bytes = Vec::new();
        file.take(BYTES as u64 + 1).read_to_end(&mut bytes)?;

        let text = str::from_utf8(&bytes).ok().filter(|text| !text.contains('\0'));
        let wrong = match text.map(|it| it.trim_start_matches('\u{feff}').trim_matches(['\r', '\n'])) {
            _ if bytes.len() > BYTES => "it is longer than 16 KiB",
            None => "it is not UTF-8",
            Some("") => "it is empty",
            Some(text) if text.contains(['\r', '\n']) => {
                let mut lines = text.split(['\r', '\n']).filter(|line| !line.trim().is_empty());
                match (lines.next(), lines.next()) {
                    (None, _) => "it is empty",
                    (Some(line), None) => return Ok(Self(line.to_owned())),
                    _ => "it has several lines",
                }
            }
            Some(text) => return Ok(Self(text.to_owned())),
        };
        Err(io::Error::new(io::ErrorKind::InvalidData, wrong))
    }

    /// Reads a bearer token from a file and trims it. The `cor_` prefix is not required, because the token may be for a
    /// proxy.
    ///
    /// # Errors
    /// Fails like [`Secret::read`], and if the token is not a single word of printable ASCII.
    pub fn read_token(file: impl Read) -> io::Result<Self> {
        let token = Self::read(file)?.0.trim().to_owned();
        if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "it is not one word of ASCII"));
        }
        Ok(Self(token))
    }

    /// Returns the path of a token or password file for an error message. It is hidden if it could be the secret
    /// itself, which is if no such file exists and it does not start like a path.
    #[must_use]
    pub fn path_for_message(path: &std::path::Path) -> String {
        let text = path.to_string_lossy();
        let is_path = text.starts_with(['/', '.', '~', '\\'])
            || matches!(text.as_bytes(), [b'A'..=b'Z' | b'a'..=b'z', b':', b'\\' | b'/', ..]);
        if is_path || text == "-" || path.exists() {
            text.into_owned()
        } else {
            "(hidden, because it may be the secret itself)".to_owned()
        }
    }

    /// Returns whether this has the format of an access token: `cor_` followed by 43 to 200 letters, digits, `-` or
    /// `_`.
    #[must_use]
    pub fn is_token(&self) -> bool {
        let is_plain = |rest: &str| rest.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it));
        self.0
            .strip_prefix(TOKEN_PREFIX)
            .is_some_and(|rest| (43..=200).contains(&rest.len()) && is_plain(rest))
    }
}

/// The cluster's authentication status.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "AuthStatus"))]
#[serde(deny_unknown_fields)]
pub struct Status {
    /// Whether authentication is enabled.
    #[doc(alias = "auth enabled")]
    pub closed: bool,
}

/// Resource limits for each principal that has a role. An absent field means no limit. If a principal has several
/// roles, the highest limit applies.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "RoleLimits"))]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// Maximum requests per second, per node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<u64>,
    /// Maximum open streams, per node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub streams: Option<u64>,
    /// Maximum concurrently waiting requests, per node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waits: Option<u64>,
    /// Maximum open sessions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sessions: Option<u64>,
    /// Maximum bytes stored under the names that this role may write. Each role's usage is counted separately.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "crate::size::or_text")]
    #[cfg_attr(feature = "schema", schemars(schema_with = "crate::schema::bytes"))]
    pub bytes: Option<u64>,
}

/// Body of `PUT /v1/auth/users/{name}`. Absent fields keep their current values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct UserConfig {
    /// The names of the user's roles.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub roles: Option<Vec<String>>,
    /// The new password. An empty string removes the password, so that the user can authenticate only with a
    /// certificate or token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
}

/// A user account.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct User {
    /// The user's name.
    pub name: String,
    /// The names of the user's roles.
    pub roles: Vec<String>,
    /// Whether the user has a password.
    pub has_password: bool,
    /// The revision at which the user was last changed.
    pub revision: u64,
}

/// Body of `PUT /v1/auth/tokens/{name}`. A token either has its own `roles` or acts as a `user`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct TokenConfig {
    /// The names of the token's own roles.
    pub roles: Vec<String>,
    /// The user that the token acts as. The token shares that user's roles, limits and sessions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The token's lifetime. The default is 90 days, unless `permanent` is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl: Option<Span>,
    /// Whether the token never expires.
    pub permanent: bool,
    /// The secret, if the client generates it: `cor_` and 32 random bytes, in hex or base64url. If it is given, the
    /// request is safe to retry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<Secret>,
}

/// Body of `POST /v1/auth/init`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "AuthInit"))]
#[serde(deny_unknown_fields)]
pub struct Init {
    /// The first admin token: `cor_` and 32 random bytes, in hex or base64url. The client generates it, so that a lost
    /// response cannot lock the client out.
    pub token: Secret,
}

/// Body of `POST /v1/auth/login`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Login {
    /// The user's name.
    pub user: String,
    /// The user's password.
    pub password: Secret,
}

/// Response of `POST /v1/auth/login`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LoggedIn {
    /// The bearer token to send with later requests.
    pub token: Secret,
    /// Time until the token expires.
    pub valid_for: Span,
}

/// Body of `PUT /v1/auth/password`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PasswordChange {
    /// The user's name.
    pub user: String,
    /// The current password.
    pub password: Secret,
    /// The password that replaces it.
    pub new_password: Secret,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_files_tolerate_whitespace_and_bom() {
        for saved in
            ["cor_a", "cor_a\n", "\u{feff}cor_a\r\n\r\n", "\n cor_a\t\n", "cor_a\n  \n", "\t\r\ncor_a\r\n "]
        {
            assert_eq!(Secret::read_token(saved.as_bytes()).unwrap().0, "cor_a");
        }
        assert_eq!(Secret::read(&b" a b \r\n \r\n"[..]).unwrap().0, " a b ");
        for (saved, why) in [
            (&b"\r\n"[..], "empty"),
            (b"  ", "one word"),
            (b"Bearer cor_a", "one word"),
            (b"cor_a\ncor_b", "several lines"),
            (b"\xff\xfec\0o\0", "UTF-8"),
            (b"c\0o\0", "UTF-8"),
        ] {
            let message = Secret::read_token(saved).unwrap_err().to_string();
            assert!(message.contains(why), "{message}");
            assert!(!message.contains("cor_"), "{message}");
        }
        assert!(Secret::read(io::repeat(b'a')).unwrap_err().to_string().contains("longer"));
    }
}
