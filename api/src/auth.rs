//! Who may do what: roles, users, tokens.

mod inspect;
mod tokens;

use std::io::{self, Read};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};

pub use self::inspect::{Check, DryRun, MeV2, Rejection, RoleDeleted, RoleV2};
pub use self::tokens::{LoginInfo, OwnTokenConfig, Rotation, TOKEN_EXPIRES, TokenV2};
use crate::{Instant, Span};

/// A password or a token. It is never printed by accident.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct Secret(pub String);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret")
    }
}

/// What every token begins with, for people and for programs that look for leaked ones.
pub const TOKEN_PREFIX: &str = "cor_";

/// A password with fewer characters is accepted by default, but causes a warning.
pub const WEAK_PASSWORD: usize = 8;

/// Whether a token stands where a name or a path should: that is refused without repeating it.
#[must_use]
pub fn is_misplaced(text: &str) -> bool {
    Secret(text.trim().to_owned()).is_token()
}

impl Secret {
    /// A token of these random bytes.
    #[must_use]
    pub fn token(random: [u8; 32]) -> Self {
        Self(format!("{TOKEN_PREFIX}{}", URL_SAFE_NO_PAD.encode(random)))
    }

    /// The one line of a file as people save it: without a byte-order mark, line ends and blank lines.
    ///
    /// # Errors
    /// It cannot be read, or is not one line of UTF-8. The error quotes none of it.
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

    /// The same for a token, which is one word. It may be a proxy's.
    ///
    /// # Errors
    /// As [`Secret::read`].
    pub fn read_token(file: impl Read) -> io::Result<Self> {
        let token = Self::read(file)?.0.trim().to_owned();
        if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "it is not one word of ASCII"));
        }
        Ok(Self(token))
    }

    /// Whether it has the form of a token: `cor_` and 43 to 200 letters, digits, `-` and `_`.
    #[must_use]
    pub fn is_token(&self) -> bool {
        let is_plain = |rest: &str| rest.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it));
        self.0
            .strip_prefix(TOKEN_PREFIX)
            .is_some_and(|rest| (43..=200).contains(&rest.len()) && is_plain(rest))
    }
}

/// Whether callers must say who they are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "AuthStatus"))]
#[serde(deny_unknown_fields)]
pub struct Status {
    pub closed: bool,
}

/// Who the caller is taken for, and what it may do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Me {
    /// `user:ann`, `token:ci`; in an open cluster also `anonymous`.
    pub principal: String,
    /// If not, everybody may do everything.
    pub closed: bool,
    pub roles: Vec<String>,
    /// The rules of all its roles.
    pub allow: Vec<String>,
}

/// How much each holder of a role may take; what is left out has no limit. Of several roles the greatest counts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "RoleLimits"))]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// Requests a second, at each node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<u64>,
    /// Open streams, at each node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub streams: Option<u64>,
    /// Requests that wait, at each node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waits: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sessions: Option<u64>,
    /// Of all that lies under the names which this role may write. Each role counts for itself.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "crate::size::or_text")]
    #[cfg_attr(feature = "schema", schemars(schema_with = "crate::schema::bytes"))]
    pub bytes: Option<u64>,
}

/// Body of `PUT /v1/auth/roles/{name}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct RoleConfig {
    /// Rules such as `write locks/team-a.*` and `read,write kv/app/*`.
    pub allow: Vec<String>,
    pub limits: Limits,
}

/// A role as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "AuthRole"))]
pub struct Role {
    pub name: String,
    pub allow: Vec<String>,
    pub limits: Limits,
    /// What counts against `limits.bytes` now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// Of its last change.
    pub revision: u64,
}

/// Body of `PUT /v1/auth/users/{name}`. What is left out stays.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct UserConfig {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub roles: Option<Vec<String>>,
    /// An empty one takes it away: then only certificates and tokens speak for the user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
}

/// A user as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct User {
    pub name: String,
    pub roles: Vec<String>,
    pub has_password: bool,
    /// Of its last change.
    pub revision: u64,
}

/// Body of `PUT /v1/auth/tokens/{name}`: roles of its own, or a user.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct TokenConfig {
    pub roles: Vec<String>,
    /// Whom it speaks for: the roles, limits and sessions are that user's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// 90 days, unless it is `permanent`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl: Option<Span>,
    /// It never expires.
    pub permanent: bool,
    /// The token itself, if the caller has drawn it: `cor_` and 32 random bytes, in hex or base64url. Then the call can be repeated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<Secret>,
}

/// A token as it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Token {
    pub name: String,
    /// Only in the answer that makes it: the cluster keeps a hash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<Secret>,
    pub roles: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    pub made: Instant,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<Instant>,
    /// Of its last change.
    pub revision: u64,
}

/// Body of `POST /v1/auth/init`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "AuthInit"))]
#[serde(deny_unknown_fields)]
pub struct Init {
    /// The first administrator's: `cor_` and 32 random bytes, in hex or base64url. The caller draws it, so that no lost
    /// answer locks it out.
    pub token: Secret,
}

/// Body of `POST /v1/auth/login`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Login {
    pub user: String,
    pub password: Secret,
}

/// The token that a password has got.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LoggedIn {
    pub token: Secret,
    pub valid_for: Span,
}

/// Body of `PUT /v1/auth/password`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PasswordChange {
    pub user: String,
    /// The one that it has.
    pub password: Secret,
    pub new_password: Secret,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_as_people_save_it() {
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
            let said = Secret::read_token(saved).unwrap_err().to_string();
            assert!(said.contains(why) && !said.contains("cor_"), "{said}");
        }
        assert!(Secret::read(io::repeat(b'a')).unwrap_err().to_string().contains("longer"));
    }
}
